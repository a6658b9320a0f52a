"""Converts large messages outside the event loop, where they would delay heartbeats."""

from __future__ import annotations

from typing import TypeVar

import msgspec

from blixard.aiokit.pacing import compute
from blixard.model.base import Value
from blixard.schema import convert

V = TypeVar("V", bound=Value)

LARGE_BYTES = 128 * 1024
MANY_FIELDS = 10_000


async def encode(reply: Value) -> bytes:
    """Serialize a reply in the protobuf wire format."""
    # The cost follows the number of nested fields, and JSON is the cheapest way to count them.
    if msgspec.json.encode(reply).count(b',"') < MANY_FIELDS:
        return convert.encode(reply)
    return await compute(convert.encode, reply)


async def decode(cls: type[V], data: bytes) -> V:
    """Parse a request from the protobuf wire format."""
    if len(data) < LARGE_BYTES:
        return convert.decode(cls, data)
    return await compute(convert.decode, cls, data)
