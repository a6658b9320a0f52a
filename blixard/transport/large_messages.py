"""Converts large messages outside the event loop, where they would delay heartbeats."""

from __future__ import annotations

from typing import TypeVar

import msgspec

from blixard.aiokit.pacing import compute
from blixard.model.base import Value
from blixard.schema import convert

V = TypeVar("V", bound=Value)

LARGE_BYTES = 128 * 1024


async def encode(reply: Value) -> bytes:
    """Serialize a reply in the protobuf wire format."""
    # Encoding as MessagePack is the cheapest way to measure a nested value.
    if len(msgspec.msgpack.encode(reply)) < LARGE_BYTES:
        return convert.encode(reply)
    return await compute(convert.encode, reply)


async def decode(cls: type[V], data: bytes) -> V:
    """Parse a request from the protobuf wire format."""
    if len(data) < LARGE_BYTES:
        return convert.decode(cls, data)
    return await compute(convert.decode, cls, data)
