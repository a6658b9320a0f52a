"""Opens Raft's peer streams over the transport that the setting ``raft_transport`` selects."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from blixard.model.errors import Code
from blixard.model.transport import CircuitState, ServiceGroup, TransportKind
from blixard.transport.lines import Line, Lines
from blixard.transport.strategy.adaptive import Choice, adapted
from blixard.transport.strategy.link import Link
from blixard.transport.strategy.links import Links
from blixard.transport.strategy.rules import Rules, Ways, raft_ways
from blixard.transport.unreachable import Unreachable, unavailable

MEASURE_SECONDS = 1.0
_SERVICE = "Raft"
_CLOSED = CircuitState.CLOSED


class RaftLines:
    """Implements `blixard.transport.lines.Lines`. `measure` must run in the background.

    Raft cannot wait for a probe. A stream therefore starts on a transport that is known to work,
    and switches once the preferred transport has replied. A switch can duplicate or delay messages,
    which Raft tolerates.

    :param links: returns the health state of the transports to a node.
    """

    def __init__(
        self, rules: Rules, lines: Mapping[TransportKind, Lines], links: Callable[[int], Links]
    ) -> None:
        self._rules = rules
        self._lines = lines
        self._links = links
        self._choices: dict[int, Choice] = {}

    def open(self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None) -> Line:
        """As Lines.open."""
        links, preferred = self._links(member), self._preferred(member)
        kind = _best(links, preferred)
        line = self._lines[kind].open(member, purpose, on_end=on_end)
        links.selected(kind, preferred, ServiceGroup.RAFT)
        return _Tracked(line, links[kind], lambda: _best(links, self._preferred(member)) is kind)

    def revive(self, member: int, purpose: str) -> None:
        """As Lines.revive."""
        for lines in self._lines.values():
            lines.revive(member, purpose)

    def forget(self, member: int) -> None:
        """Discard the state of a removed node."""
        self._choices.pop(member, None)

    async def measure(self) -> None:
        """Probe each node periodically over its eligible transports, until cancelled."""
        while True:
            await asyncio.sleep(MEASURE_SECONDS)
            await asyncio.gather(*map(self._measure, tuple(self._choices)))

    async def _measure(self, member: int) -> None:
        if member not in self._choices:
            return  # the node was just removed
        links, preferred = self._links(member), self._preferred(member)
        for kind in preferred:
            links[kind].look()
        works = [links[kind] for kind in preferred if links[kind].circuit.state is _CLOSED]
        await asyncio.gather(*(link.works(fresh=0.0) for link in works))
        if member in self._choices and len(preferred) == len(TransportKind):
            self._choices[member] = adapted(
                self._choices[member],
                states={kind: links[kind].circuit.state for kind in preferred},
                round_trips={kind: links[kind].round_trip for kind in preferred},
                now=asyncio.get_running_loop().time(),
            )

    def _preferred(self, member: int) -> Ways:
        choice = self._choices.setdefault(member, Choice())
        return raft_ways(self._rules, choice.transport, self._lines)


def _best(links: Links, preferred: Ways) -> TransportKind:
    """Return the first transport known to work. gRPC needs no probe: all nodes serve it."""
    for kind in preferred:
        link = links[kind]
        proved = link.connected or kind is TransportKind.GRPC
        if proved and link.state(_SERVICE) is _CLOSED:
            return kind
        link.look()
    return TransportKind.GRPC


class _Tracked:
    """A peer stream that reports its successes and failures to its link.

    :param best: returns whether this transport is still the best choice.
    """

    def __init__(self, line: Line, link: Link, best: Callable[[], bool]) -> None:
        self._line = line
        self._link = link
        self._best = best
        self._began = asyncio.get_running_loop().time()

    @property
    def target(self) -> str:
        return self._line.target

    @property
    def old(self) -> bool:
        return self._line.old or not self._best()

    async def accepted(self) -> None:
        with self._told():
            await self._line.accepted()
        self._link.answered(self._began)

    async def read(self) -> bytes:
        with self._told():
            return await self._line.read()

    async def write(self, frame: bytes) -> None:
        with self._told():
            await self._line.write(frame)

    def check(self) -> None:
        with self._told():
            self._line.check()

    async def finish(self) -> None:
        if self._link.circuit.state is not _CLOSED:
            # No confirmation would arrive. Give up and let Raft resend the messages.
            raise unavailable(self.target, "the transport has failed")
        with self._told():
            await self._line.finish()

    def close(self) -> None:
        self._line.close()

    @contextmanager
    def _told(self) -> Iterator[None]:
        try:
            yield
        except Unreachable as error:
            if error.code is Code.UNSUPPORTED:
                self._link.refused(_SERVICE)
            else:
                self._link.broke(self._began, error)
            raise
