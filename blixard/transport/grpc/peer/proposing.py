"""Sends this node's proposals to the Raft leader, preserving their order."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import msgspec

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.consensus.raft.ports import Inbox, Placed
from blixard.model.errors import BlixardError, Code
from blixard.transport.lines import PROPOSE, Line, Lines

_BATCH_BYTES = 1024 * 1024
_WAITING_BYTES_MAX = 64 * 1024 * 1024


class _Refusal(msgspec.Struct, frozen=True, array_like=True):
    """The encoded form of a BlixardError in a response."""

    code: Code
    message: str
    field: str
    retry_after: float | None

    def error(self) -> BlixardError:
        """Return the decoded error."""
        return BlixardError(self.code, self.message, field=self.field, retry_after=self.retry_after)


class _Answer(msgspec.Struct, frozen=True, array_like=True):
    placed: Placed | None = None
    refusal: _Refusal | None = None


_encoder = msgspec.msgpack.Encoder()
_proposals = msgspec.msgpack.Decoder(tuple[tuple[bytes, ...], ...])
_answers = msgspec.msgpack.Decoder(tuple[_Answer, ...])


async def answer(inbox: Inbox, frame: bytes) -> bytes:
    """Append a frame's proposals to the log in order, and return the encoded results."""
    answers = []
    for payloads in _proposals.decode(frame):
        try:
            answers.append(_Answer(placed=await inbox.place(payloads)))
        except BlixardError as error:
            refusal = _Refusal(error.code, error.message, error.field, error.retry_after)
            answers.append(_Answer(refusal=refusal))
    return _encoder.encode(answers)


@dataclass(frozen=True)
class _Proposal:
    payloads: tuple[bytes, ...]
    placed: asyncio.Future[Placed]

    @property
    def size(self) -> int:
        return sum(map(len, self.payloads))

    def fail(self, error: BlixardError) -> None:
        if not self.placed.done():
            self.placed.set_exception(error)


class Proposer:
    """Pipelines proposals to one node over one peer stream. No proposal is sent twice."""

    def __init__(
        self, member: int, lines: Lines, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._on_failure = on_failure
        self._member = member
        self._lines = lines
        self._waiting: deque[_Proposal] = deque()
        self._sent: deque[_Proposal] = deque()
        self._bytes = 0
        self._work = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def propose(self, payloads: Sequence[bytes]) -> Placed:
        """As Network.propose."""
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
        return await proposal.placed

    async def close(self) -> None:
        """Stop, and fail all pending proposals."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        """Send proposals until the stream fails. The next proposal starts a new task."""
        failure = BlixardError(Code.UNAVAILABLE, "the connection to the leader was closed")
        try:
            while True:
                await self._converse()
        except BlixardError as error:
            failure = error
            self._lines.revive(self._member, PROPOSE)
        finally:
            # The outcome of sent proposals is unknown. Unsent proposals are safe to retry.
            for proposal in self._sent:
                proposal.fail(BlixardError(Code.UNAVAILABLE, failure.message))
            for proposal in self._waiting:
                proposal.fail(BlixardError(Code.UNAVAILABLE, failure.message, retry_after=0.1))
            self._sent.clear()
            self._waiting.clear()
            self._bytes = 0

    async def _converse(self) -> None:
        """Use one stream until a better connection exists.
        :raises BlixardError: on failure.
        """
        line = self._lines.open(self._member, PROPOSE, on_end=self._work.set)
        try:
            await line.accepted()
            async with asyncio.TaskGroup() as tasks:
                reader = tasks.create_task(self._read(line))
                await self._write(line)
                reader.cancel()
        except ExceptionGroup as group:
            raise group.exceptions[0] from None
        finally:
            line.close()

    async def _write(self, line: Line) -> None:
        while self._sent or not line.old:
            if self._waiting and not line.old:
                await line.write(self._next())
            else:
                line.check()
                self._work.clear()
                await self._work.wait()

    def _next(self) -> bytes:
        """Return a frame of queued proposals, skipping those whose caller has cancelled."""
        taken: list[_Proposal] = []
        size = 0
        while self._waiting and (not taken or size + self._waiting[0].size <= _BATCH_BYTES):
            proposal = self._waiting.popleft()
            self._bytes -= proposal.size
            if not proposal.placed.done():
                taken.append(proposal)
                size += proposal.size
        self._sent.extend(taken)
        return _encoder.encode([proposal.payloads for proposal in taken])

    async def _read(self, line: Line) -> None:
        while True:
            for answered in _answers.decode(await line.read()):
                proposal = self._sent.popleft()
                if answered.refusal is not None:
                    proposal.fail(answered.refusal.error())
                elif not proposal.placed.done():
                    assert answered.placed is not None
                    proposal.placed.set_result(answered.placed)
            self._work.set()
