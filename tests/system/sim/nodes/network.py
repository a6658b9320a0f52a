"""The network between simulated nodes: it loses, doubles, delays and reorders."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from random import Random
from typing import Any, Protocol, TypeVar

from blixard.consensus.core.messages import Message, MessageKind
from blixard.consensus.raft.ports import InboundSnapshot, Inbox, LogPosition
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.model.errors import BlixardError, Code
from blixard.reconcile.cluster.clock_skew import Clocks
from tests.system.sim.core_invariants import ElectionSafety
from tests.system.sim.nodes.clock import SECOND, Clock, Loop
from tests.system.sim.nodes.options import Options

T = TypeVar("T")

# After so long a connection on which nothing comes counts as broken.
SILENCE = 2 * SECOND

_VOTE_RESP = MessageKind.VOTE_RESP


class Process(Protocol):
    """What the network needs of a running node."""

    number: int
    loop: Loop
    engine: Inbox
    clocks: Clocks


class Wires:
    """All links. ``cut`` holds pairs (from, to) between which nothing arrives."""

    def __init__(
        self, clock: Clock, random: Random, options: Options, elections: ElectionSafety
    ) -> None:
        self.clock, self.random = clock, random.random
        self.options = options
        self.drop, self.duplicate, self.late = options.drop, options.duplicate, options.late
        self.processes: dict[int, Process] = {}
        self.cut: set[tuple[int, int]] = set()
        self.trace = 0
        """Equal for equal runs."""
        self._elections = elections

    def heal(self) -> None:
        """Let everything through at once."""
        self.cut.clear()
        self.drop = self.duplicate = self.late = 0.0

    def delay(self) -> int:
        """How long something is on its way."""
        options = self.options
        delay = options.network_delay + int(options.network_jitter * self.random())
        if self.late and self.random() < self.late:
            delay += int(100 * options.network_jitter * self.random())
        return delay

    def reaches(self, sender: int, to: int) -> bool:
        """Whether something sent now arrives."""
        return (sender, to) not in self.cut and not (self.drop and self.random() < self.drop)

    def carry(self, sender: Process, to: int, messages: Sequence[Message]) -> None:
        """Bring messages to another node, or lose them."""
        for message in messages:
            if message.kind is _VOTE_RESP and not message.reject:
                self._elections.votes(sender.number, message.term, to)
        if not self.reaches(sender.number, to):
            if self.random() < 0.5:
                self.clock.after(
                    self.delay(), sender.loop.take, sender.engine.report_unreachable, to
                )
            return
        self.clock.after(self.delay(), self._arrive, sender.number, to, messages)
        if self.duplicate and self.random() < self.duplicate:
            self.clock.after(20 * self.delay(), self._arrive, sender.number, to, messages)

    def _arrive(self, sender: int, to: int, messages: Sequence[Message]) -> None:
        process = self.processes.get(to)
        if process is not None:
            self.clock.events += len(messages)
            last = messages[-1]
            mark = (last.kind << 8 | to) + last.term * 31 + last.index
            self.trace = (self.trace * 1_000_003 + mark + self.clock.now) & 0xFFFFFFFFFFFFFFFF
            process.loop.take(process.engine.receive, sender, messages)


class Wire:
    """`Network` of one process."""

    def __init__(self, wires: Wires, process: Process) -> None:
        self._wires, self._process = wires, process

    def send(self, to: int, messages: Sequence[Message]) -> None:
        """See `Network`."""
        if not self._process.loop.ended:
            self._wires.carry(self._process, to, messages)

    async def propose(self, to: int, payloads: Sequence[bytes]) -> LogPosition:
        """See `Network`."""
        return await self._ask(to, lambda process: process.engine.append_forwarded(payloads))

    async def send_snapshot(self, to: int, message: Message, snapshot: SnapshotFile) -> None:
        """See `Network`."""
        offer = SnapshotOffer(meta=snapshot.meta, ref=snapshot.ref)
        number = self._process.number

        async def begin(process: Process) -> Incoming:
            inbound = await process.engine.open_snapshot(number, message, offer)
            return Incoming(self._wires.clock, process.loop, inbound)

        incoming = await self._ask(to, begin)
        offset = incoming.inbound.offset
        length = self._wires.options.piece_bytes
        for large in snapshot.read_raw(offset):
            for start in range(0, len(large), length):
                piece = large[start : start + length]
                await self._ask(to, incoming.step(incoming.inbound.write, offset, piece))
                offset += len(piece)
        await self._ask(to, incoming.step(incoming.finish))

    async def time_of(self, to: int) -> int:
        """What another node's clock of the day shows."""

        async def say(process: Process) -> int:
            return process.clocks.own_ms()

        return await self._ask(to, say)

    async def _ask(self, to: int, request: Callable[[Process], Awaitable[T]]) -> T:
        """Have another node do something, and wait for the answer."""
        wires, loop = self._wires, self._process.loop
        answer: asyncio.Future[T] = loop.create_future()
        if (self._process.number, to) in wires.cut or to not in wires.processes:
            error = BlixardError(Code.UNAVAILABLE, f"{to} cannot be reached", retry_after=0.1)
            wires.clock.after(wires.delay(), loop.take, _fail, answer, error)
        else:
            wires.clock.after(wires.delay(), self._serve, to, request, answer)
            broken = BlixardError(Code.UNAVAILABLE, f"{to} does not answer")
            wires.clock.after(SILENCE, loop.take, _fail, answer, broken)
        return await answer

    def _serve(
        self,
        to: int,
        request: Callable[[Process], Awaitable[Any]],
        answer: asyncio.Future[Any],
    ) -> None:
        wires = self._wires
        process = wires.processes.get(to)
        if process is None or not wires.reaches(self._process.number, to):
            return
        wires.clock.events += 1

        async def serve() -> None:
            try:
                result = await request(process)
            except BlixardError as error:
                reply: tuple[Any, ...] = (_fail, answer, error)
            else:
                reply = (_answer, answer, result)
            if wires.reaches(to, self._process.number):
                wires.clock.after(wires.delay(), self._process.loop.take, *reply)

        process.loop.take(process.loop.create_task, serve())


class Incoming:
    """The far end of a snapshot's way: ends when nothing comes any more."""

    def __init__(self, clock: Clock, loop: Loop, inbound: InboundSnapshot) -> None:
        self.inbound = inbound
        self._clock, self._loop = clock, loop
        self._steps = 0
        self._busy = self._closed = False
        self._watch()

    def step(
        self, do: Callable[..., Awaitable[None]], *args: Any
    ) -> Callable[[Process], Awaitable[None]]:
        """What the sender asks for next."""

        async def serve(process: Process) -> None:
            if self._closed or self._busy or process.loop is not self._loop:
                raise BlixardError(Code.UNAVAILABLE, "that connection has ended")
            self._busy = True
            try:
                await do(*args)
            except BlixardError:
                await self._close()
                raise
            finally:
                self._busy = False
                self._steps += 1

        return serve

    async def finish(self) -> None:
        """All bytes are here."""
        await self.inbound.finish()
        await self._close()

    async def _close(self) -> None:
        if not self._closed:
            self._closed = True
            await self.inbound.close()

    def _watch(self) -> None:
        self._clock.after(SILENCE, self._loop.take, self._end_if_silent, self._steps)

    def _end_if_silent(self, steps: int) -> None:
        if self._closed:
            return
        if self._busy or steps != self._steps:
            self._watch()
        else:
            self._loop.create_task(self._close())


def _answer(future: asyncio.Future[Any], result: object) -> None:
    if not future.done():
        future.set_result(result)


def _fail(future: asyncio.Future[Any], error: BlixardError) -> None:
    if not future.done():
        future.set_exception(error)
