"""Implements peer streams as bidirectional gRPC calls, with failures as BlixardErrors.

A peer stream is a long-lived, bidirectional stream of frames between two nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import grpc

from blixard.model.errors import BlixardError, Code
from blixard.transport.grpc.errors import current_errors, translate_channel_close
from blixard.transport.grpc.peer.channels import Channels, Connection, TrafficClass
from blixard.transport.peer_streams import IMAGE, REPLICATION, SNAPSHOT
from blixard.transport.unreachable import Unreachable

SERVICE = "/blixard.peer.v1.Raft/"


class GrpcPeerStreams:
    """Implements `blixard.transport.peer_streams.PeerStreams`."""

    def __init__(self, channels: Channels) -> None:
        self._channels = channels

    def open(
        self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None
    ) -> GrpcPeerStream:
        """Open a peer stream to a node. `on_end` is called when either side ends it."""
        connection = self._channels.connection_to(member, _traffic_class(purpose))
        return GrpcPeerStream(connection, SERVICE + purpose, self._channels.metadata, on_end=on_end)

    def reset_backoff(self, member: int, purpose: str) -> None:
        """Reset the backoff of a failed connection, so that the next use reconnects."""
        self._channels.reset_backoff(member, _traffic_class(purpose))


def _traffic_class(purpose: str) -> TrafficClass:
    return {
        SNAPSHOT: TrafficClass.BULK,
        IMAGE: TrafficClass.IMAGES,
        REPLICATION: TrafficClass.BULK,
    }.get(purpose, TrafficClass.RAFT)


class GrpcPeerStream:
    """Implements `blixard.transport.peer_streams.PeerStream` with one gRPC call."""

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
        self._remote_errors: list[BlixardError] = []
        self._on_end = on_end
        self._call.add_done_callback(self._on_done)

    @property
    def target(self) -> str:
        """The remote end, for logs and error messages."""
        return self._connection.target

    @property
    def is_superseded(self) -> bool:
        """Whether a newer connection to the node has replaced this one."""
        return self._connection.is_superseded

    async def wait_accepted(self) -> None:
        """Wait until the peer admits this node."""
        await self.read()

    async def read(self) -> bytes:
        """Return the next frame. Raises a BlixardError if the stream has ended."""
        try:
            with translate_channel_close(self.target):
                frame = await self._call.read()
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
            raise self._translate_error(error) from error
        if frame is grpc.aio.EOF:
            raise self._translate_error(None)
        return bytes(frame)

    async def write(self, frame: bytes) -> None:
        """Send a frame and wait for buffer space."""
        try:
            with translate_channel_close(self.target):
                await self._call.write(frame)
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
            raise self._translate_error(error) from error

    def check(self) -> None:
        """Raise the error that ended the stream, if the stream has ended."""
        if self._call.done():
            raise self._translate_error(None)

    async def finish(self) -> None:
        """Stop sending, and wait until the peer has read everything."""
        try:
            with translate_channel_close(self.target):
                await self._call.done_writing()
                while await self._call.read() is not grpc.aio.EOF:
                    continue
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
            raise self._translate_error(error) from error

    def close(self) -> None:
        """Close the stream."""
        self._call.cancel()

    def _on_done(self, call: Any) -> None:
        self._remote_errors.extend(current_errors(call))
        self._on_end()

    def _translate_error(self, error: BaseException | None) -> BlixardError:
        _check_cancelled()
        if self._remote_errors:
            return self._remote_errors[0]
        details = error.details() if isinstance(error, grpc.aio.AioRpcError) else ""
        reason = details or "the call has ended"
        return Unreachable(
            Code.UNAVAILABLE, f"lost the connection to the member at {self.target}: {reason}"
        )


def _check_cancelled() -> None:
    """Re-raise a cancellation that grpc swallowed.

    If a task is cancelled while its call starts, grpc reports only that the call has ended, and
    does not raise CancelledError. Without this check, the task would keep running.
    """
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError
