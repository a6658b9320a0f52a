"""A simulated network that drops, duplicates, delays and reorders messages."""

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

# A connection that is idle for this long counts as broken.
IDLE_TIMEOUT = 2 * SECOND

_VOTE_RESP = MessageKind.VOTE_RESP


class Process(Protocol):
    """What the network needs of a running node."""

    number: int
    loop: Loop
    engine: Inbox
    clocks: Clocks


class SimulatedNetwork:
    """All links. ``cut`` holds the (from, to) pairs that are partitioned."""

    def __init__(
        self, clock: Clock, random: Random, options: Options, elections: ElectionSafety
    ) -> None:
        self.clock, self.random = clock, random.random
        self.options = options
        self.drop, self.duplicate, self.late = options.drop, options.duplicate, options.late
        self.processes: dict[int, Process] = {}
        self.cut: set[tuple[int, int]] = set()
        self.trace = 0
        """A checksum of the delivered messages, equal for identical runs."""
        self._elections = elections

    def heal(self) -> None:
        """Remove all partitions and stop dropping, duplicating and delaying messages."""
        self.cut.clear()
        self.drop = self.duplicate = self.late = 0.0

    def delay(self) -> int:
        """Return a random transmission delay."""
        options = self.options
        delay = options.network_delay + int(options.network_jitter * self.random())
        if self.late and self.random() < self.late:
            delay += int(100 * options.network_jitter * self.random())
        return delay

    def reaches(self, sender: int, to: int) -> bool:
        """Return whether a message that is sent now arrives."""
        return (sender, to) not in self.cut and not (self.drop and self.random() < self.drop)

    def transmit(self, sender: Process, to: int, messages: Sequence[Message]) -> None:
        """Deliver messages to another node, or drop them."""
        for message in messages:
            if message.kind is _VOTE_RESP and not message.reject:
                self._elections.votes(sender.number, message.term, to)
        if not self.reaches(sender.number, to):
            if self.random() < 0.5:
                self.clock.after(
                    self.delay(), sender.loop.submit, sender.engine.report_unreachable, to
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
            process.loop.submit(process.engine.receive, sender, messages)


class NodeNetwork:
    """`Network` of one process."""

    def __init__(self, network: SimulatedNetwork, process: Process) -> None:
        self._network, self._process = network, process

    def send(self, to: int, messages: Sequence[Message]) -> None:
        """See `Network`."""
        if not self._process.loop.ended:
            self._network.transmit(self._process, to, messages)

    async def propose(self, to: int, payloads: Sequence[bytes]) -> LogPosition:
        """See `Network`."""
        return await self._call(to, lambda process: process.engine.append_forwarded(payloads))

    async def send_snapshot(self, to: int, message: Message, snapshot: SnapshotFile) -> None:
        """See `Network`."""
        offer = SnapshotOffer(meta=snapshot.meta, ref=snapshot.ref)
        number = self._process.number

        async def begin(process: Process) -> Incoming:
            inbound = await process.engine.open_snapshot(number, message, offer)
            return Incoming(self._network.clock, process.loop, inbound)

        incoming = await self._call(to, begin)
        offset = incoming.inbound.offset
        length = self._network.options.piece_bytes
        for large in snapshot.read_raw(offset):
            for start in range(0, len(large), length):
                piece = large[start : start + length]
                await self._call(to, incoming.step(incoming.inbound.write, offset, piece))
                offset += len(piece)
        await self._call(to, incoming.step(incoming.finish))

    async def time_of(self, to: int) -> int:
        """Return another node's wall clock time."""

        async def read_clock(process: Process) -> int:
            return process.clocks.own_ms()

        return await self._call(to, read_clock)

    async def _call(self, to: int, request: Callable[[Process], Awaitable[T]]) -> T:
        """Run a request on another node and wait for the response."""
        network, loop = self._network, self._process.loop
        answer: asyncio.Future[T] = loop.create_future()
        if (self._process.number, to) in network.cut or to not in network.processes:
            error = BlixardError(Code.UNAVAILABLE, f"{to} cannot be reached", retry_after=0.1)
            network.clock.after(network.delay(), loop.submit, _fail, answer, error)
        else:
            network.clock.after(network.delay(), self._serve, to, request, answer)
            broken = BlixardError(Code.UNAVAILABLE, f"{to} does not answer")
            network.clock.after(IDLE_TIMEOUT, loop.submit, _fail, answer, broken)
        return await answer

    def _serve(
        self,
        to: int,
        request: Callable[[Process], Awaitable[Any]],
        answer: asyncio.Future[Any],
    ) -> None:
        network = self._network
        process = network.processes.get(to)
        if process is None or not network.reaches(self._process.number, to):
            return
        network.clock.events += 1

        async def serve() -> None:
            try:
                result = await request(process)
            except BlixardError as error:
                reply: tuple[Any, ...] = (_fail, answer, error)
            else:
                reply = (_resolve, answer, result)
            if network.reaches(to, self._process.number):
                network.clock.after(network.delay(), self._process.loop.submit, *reply)

        process.loop.submit(process.loop.create_task, serve())


class Incoming:
    """The receiving end of a snapshot transfer. It closes when the connection is idle."""

    def __init__(self, clock: Clock, loop: Loop, inbound: InboundSnapshot) -> None:
        self.inbound = inbound
        self._clock, self._loop = clock, loop
        self._steps = 0
        self._busy = self._closed = False
        self._watch()

    def step(
        self, action: Callable[..., Awaitable[None]], *args: Any
    ) -> Callable[[Process], Awaitable[None]]:
        """Return a handler for the sender's next request."""

        async def serve(process: Process) -> None:
            if self._closed or self._busy or process.loop is not self._loop:
                raise BlixardError(Code.UNAVAILABLE, "that connection has ended")
            self._busy = True
            try:
                await action(*args)
            except BlixardError:
                await self._close()
                raise
            finally:
                self._busy = False
                self._steps += 1

        return serve

    async def finish(self) -> None:
        """Complete the transfer."""
        await self.inbound.finish()
        await self._close()

    async def _close(self) -> None:
        if not self._closed:
            self._closed = True
            await self.inbound.close()

    def _watch(self) -> None:
        self._clock.after(IDLE_TIMEOUT, self._loop.submit, self._close_if_idle, self._steps)

    def _close_if_idle(self, steps: int) -> None:
        if self._closed:
            return
        if self._busy or steps != self._steps:
            self._watch()
        else:
            self._loop.create_task(self._close())


def _resolve(future: asyncio.Future[Any], result: object) -> None:
    if not future.done():
        future.set_result(result)


def _fail(future: asyncio.Future[Any], error: BlixardError) -> None:
    if not future.done():
        future.set_exception(error)
