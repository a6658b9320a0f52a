"""Implements peer streams as bidirectional gRPC calls, with failures as BlixardErrors."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import grpc

from blixard.model.errors import BlixardError, Code
from blixard.transport.grpc.errors import closing_is_a_failure, said_now
from blixard.transport.grpc.peer.channels import Channels, Connection, Lane
from blixard.transport.lines import IMAGE, SNAPSHOT, STANDBY
from blixard.transport.unreachable import Unreachable

SERVICE = "/blixard.peer.v1.Raft/"


class GrpcLines:
    """Implements `blixard.transport.lines.Lines`."""

    def __init__(self, channels: Channels) -> None:
        self._channels = channels

    def open(
        self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None
    ) -> Stream:
        """As Lines.open."""
        connection = self._channels.to(member, _lane(purpose))
        return Stream(connection, SERVICE + purpose, self._channels.metadata, on_end=on_end)

    def revive(self, member: int, purpose: str) -> None:
        """As Lines.revive."""
        self._channels.revive(member, _lane(purpose))


def _lane(purpose: str) -> Lane:
    return {SNAPSHOT: Lane.BULK, IMAGE: Lane.IMAGES, STANDBY: Lane.BULK}.get(purpose, Lane.RAFT)


class Stream:
    """Implements `blixard.transport.lines.Line` with one gRPC call."""

    def __init__(
        self,
        connection: Connection,
        path: str,
        metadata: tuple[Any, ...],
        *,
        on_end: Callable[[], None],
    ) -> None:
        self._connection = connection
        self._call = connection.channel.stream_stream(path)(metadata=metadata)
        self._said: list[BlixardError] = []
        self._on_end = on_end
        self._call.add_done_callback(self._done)

    @property
    def target(self) -> str:
        """As Line.target."""
        return self._connection.target

    @property
    def old(self) -> bool:
        """As Line.old."""
        return self._connection.old

    async def accepted(self) -> None:
        """As Line.accepted."""
        await self.read()

    async def read(self) -> bytes:
        """As Line.read."""
        try:
            with closing_is_a_failure(self.target):
                frame = await self._call.read()
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
            raise self._why(error) from error
        if frame is grpc.aio.EOF:
            raise self._why(None)
        return bytes(frame)

    async def write(self, frame: bytes) -> None:
        """As Line.write."""
        try:
            with closing_is_a_failure(self.target):
                await self._call.write(frame)
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
            raise self._why(error) from error

    def check(self) -> None:
        """As Line.check."""
        if self._call.done():
            raise self._why(None)

    async def finish(self) -> None:
        """As Line.finish."""
        try:
            with closing_is_a_failure(self.target):
                await self._call.done_writing()
                while await self._call.read() is not grpc.aio.EOF:
                    continue
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
            raise self._why(error) from error

    def close(self) -> None:
        """As Line.close."""
        self._call.cancel()

    def _done(self, call: Any) -> None:
        self._said.extend(said_now(call))
        self._on_end()

    def _why(self, error: BaseException | None) -> BlixardError:
        _check_cancelled()
        if self._said:
            return self._said[0]
        details = error.details() if isinstance(error, grpc.aio.AioRpcError) else ""
        reason = details or "the call has ended"
        return Unreachable(
            Code.UNAVAILABLE, f"lost the connection to the member at {self.target}: {reason}"
        )


def _check_cancelled() -> None:
    """Re-raise a cancellation that grpc swallowed.

    If a task is cancelled while its call starts, grpc reports only that the call has ended, and the
    task would keep running.
    """
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError
