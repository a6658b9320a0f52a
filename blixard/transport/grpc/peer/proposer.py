"""Sends this node's proposals to the Raft leader, preserving their order."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import msgspec

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.consensus.raft.ports import Inbox, LogPosition
from blixard.model.errors import BlixardError, Code
from blixard.transport.peer_streams import PROPOSE, PeerStream, PeerStreams

_BATCH_BYTES = 1024 * 1024
_WAITING_BYTES_MAX = 64 * 1024 * 1024


class _EncodedError(msgspec.Struct, frozen=True, array_like=True):
    """The encoded form of a BlixardError in a response."""

    code: Code
    message: str
    field: str
    retry_after: float | None

    def to_error(self) -> BlixardError:
        """Return the decoded error."""
        return BlixardError(self.code, self.message, field=self.field, retry_after=self.retry_after)


class _Response(msgspec.Struct, frozen=True, array_like=True):
    placed: LogPosition | None = None
    refusal: _EncodedError | None = None


_encoder = msgspec.msgpack.Encoder()
_proposals_decoder = msgspec.msgpack.Decoder(tuple[tuple[bytes, ...], ...])
_responses_decoder = msgspec.msgpack.Decoder(tuple[_Response, ...])


async def serve_proposals(inbox: Inbox, frame: bytes) -> bytes:
    """Append a frame's proposals to the log in order, and return the encoded results."""
    responses = []
    for payloads in _proposals_decoder.decode(frame):
        try:
            responses.append(_Response(placed=await inbox.append_forwarded(payloads)))
        except BlixardError as error:
            refusal = _EncodedError(error.code, error.message, error.field, error.retry_after)
            responses.append(_Response(refusal=refusal))
    return _encoder.encode(responses)


@dataclass(frozen=True)
class _Proposal:
    payloads: tuple[bytes, ...]
    position: asyncio.Future[LogPosition]

    @property
    def size(self) -> int:
        return sum(map(len, self.payloads))

    def fail(self, error: BlixardError) -> None:
        if not self.position.done():
            self.position.set_exception(error)


class Proposer:
    """Pipelines proposals to one node over one long-lived stream. No proposal is sent twice."""

    def __init__(
        self, member: int, streams: PeerStreams, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._on_failure = on_failure
        self._member = member
        self._streams = streams
        self._waiting: deque[_Proposal] = deque()
        self._sent: deque[_Proposal] = deque()
        self._bytes = 0
        self._work = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def propose(self, payloads: Sequence[bytes]) -> LogPosition:
        """Ask the leader to append commands, and return their position in its log."""
        proposal = _Proposal(tuple(payloads), asyncio.get_running_loop().create_future())
        if self._bytes and self._bytes + proposal.size > _WAITING_BYTES_MAX:
            raise BlixardError(
                Code.UNAVAILABLE,
                "too many commands are waiting to be sent to the leader",
                retry_after=1.0,
            )
        self._bytes += proposal.size
        self._waiting.append(proposal)
        self._work.set()
        if self._task is None or self._task.done():
            name = f"propose to member {self._member}"
            self._task = spawn(self._run(), name=name, on_failure=self._on_failure)
        return await proposal.position

    async def close(self) -> None:
        """Stop, and fail all pending proposals."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        """Send proposals until the stream fails. The next proposal starts a new task."""
        failure = BlixardError(Code.UNAVAILABLE, "the connection to the leader was closed")
        try:
            while True:
                await self._run_stream()
        except BlixardError as error:
            failure = error
            self._streams.reset_backoff(self._member, PROPOSE)
        finally:
            # The outcome of sent proposals is unknown. Unsent proposals are safe to retry.
            for proposal in self._sent:
                proposal.fail(BlixardError(Code.UNAVAILABLE, failure.message))
            for proposal in self._waiting:
                proposal.fail(BlixardError(Code.UNAVAILABLE, failure.message, retry_after=0.1))
            self._sent.clear()
            self._waiting.clear()
            self._bytes = 0

    async def _run_stream(self) -> None:
        """Open a stream and send proposals on it.

        Return once the stream's connection has been superseded and all sent proposals are answered.
        The caller then opens a stream on the new connection.

        :raises BlixardError: on failure.
        """
        stream = self._streams.open(self._member, PROPOSE, on_end=self._work.set)
        try:
            await stream.wait_accepted()
            async with asyncio.TaskGroup() as tasks:
                reader = tasks.create_task(self._read_loop(stream))
                await self._write_loop(stream)
                reader.cancel()
        except ExceptionGroup as group:
            raise group.exceptions[0] from None
        finally:
            stream.close()

    async def _write_loop(self, stream: PeerStream) -> None:
        while self._sent or not stream.is_superseded:
            if self._waiting and not stream.is_superseded:
                await stream.write(self._next_frame())
            else:
                stream.check()
                self._work.clear()
                await self._work.wait()

    def _next_frame(self) -> bytes:
        """Return a frame of queued proposals, skipping those whose caller has cancelled."""
        batch: list[_Proposal] = []
        size = 0
        while self._waiting and (not batch or size + self._waiting[0].size <= _BATCH_BYTES):
            proposal = self._waiting.popleft()
            self._bytes -= proposal.size
            if not proposal.position.done():
                batch.append(proposal)
                size += proposal.size
        self._sent.extend(batch)
        return _encoder.encode([proposal.payloads for proposal in batch])

    async def _read_loop(self, stream: PeerStream) -> None:
        while True:
            for response in _responses_decoder.decode(await stream.read()):
                proposal = self._sent.popleft()
                if response.refusal is not None:
                    proposal.fail(response.refusal.to_error())
                elif not proposal.position.done():
                    assert response.placed is not None
                    proposal.position.set_result(response.placed)
            self._work.set()
