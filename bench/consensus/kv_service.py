"""The service that Blixard's members run in the Raft benchmarks: a key-value table like etcd's."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any

import grpc
import msgspec

from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.options import Options
from blixard.model.errors import BlixardError

PUT, PUT_MANY, LEADS = "/bench.Table/Put", "/bench.Table/PutMany", "/bench.Table/Leads"
KEY_BYTES = 16

OPTIONS = Options(snapshot_entries=100_000)
"""Take snapshots as often as etcd does."""


class Table(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """A tests.support.raft.engines.Service. A command is a 16-byte key followed by the value."""

    engine: RaftEngine

    def __init__(self) -> None:
        self._values: dict[bytes, bytes] = {}
        self._handlers = {
            PUT: grpc.unary_unary_rpc_method_handler(self._put),
            PUT_MANY: grpc.stream_stream_rpc_method_handler(self._put_many),
            LEADS: grpc.unary_unary_rpc_method_handler(self._leads),
        }

    def apply(self, index: int, payload: bytes) -> object:
        """See StateMachine."""
        self._values[payload[:KEY_BYTES]] = payload[KEY_BYTES:]
        return index

    def snapshot(self) -> Iterator[bytes]:
        """See StateMachine."""
        return iter([msgspec.msgpack.encode(self._values)])

    def decode(self, data: bytes) -> bytes:
        """See StateMachine."""
        return data

    def restore(self, data: bytes, index: int) -> None:
        """See StateMachine."""
        self._values = msgspec.msgpack.decode(data, type=dict[bytes, bytes])

    def service(self, details: Any) -> Any:
        """See GenericRpcHandler."""
        return self._handlers.get(details.method)

    async def _put(self, payload: bytes, context: Any) -> bytes:
        try:
            await self.engine.propose(payload)
        except BlixardError as error:
            await context.abort(grpc.StatusCode.UNAVAILABLE, error.message)
        return b""

    async def _put_many(self, frames: AsyncIterator[bytes], _: Any) -> AsyncIterator[bytes]:
        """Reply to each frame once all its commands are applied."""
        async for frame in frames:
            payloads = msgspec.msgpack.decode(frame, type=Sequence[bytes])
            await asyncio.gather(*map(self.engine.submit, payloads))
            yield b""

    async def _leads(self, _: bytes, __: Any) -> bytes:
        return b"yes" if self.engine.status().is_leader else b""
