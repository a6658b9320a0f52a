"""Opens Raft's peer streams over the transport that the setting ``raft_transport`` selects.

A peer stream is a long-lived, bidirectional stream of frames between two nodes. A probe is a health
check call that tests one transport to a node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from blixard.model.errors import Code
from blixard.model.transport import CircuitState, ServiceGroup, TransportKind
from blixard.transport.peer_streams import PeerStream, PeerStreams
from blixard.transport.strategy.adaptive import Choice, update_choice
from blixard.transport.strategy.link import Link
from blixard.transport.strategy.links import NodeLinks
from blixard.transport.strategy.relayed import VerifiedStream, first_verified
from blixard.transport.strategy.rules import Rules, TransportOrder, raft_transports
from blixard.transport.unreachable import Unreachable, unavailable

MEASURE_SECONDS = 1.0
_SERVICE = "Raft"
_CLOSED = CircuitState.CLOSED


class RaftStreams:
    """Opens each Raft peer stream on the best working transport.

    Implements `blixard.transport.peer_streams.PeerStreams`. The owner must run `measure` in the
    background.

    Raft cannot wait for a probe. A stream therefore starts on a transport that is known to work,
    and switches once the node has answered a probe on the preferred transport. A switch can
    duplicate or delay messages, which Raft tolerates.

    :param links: returns the health state of the transports to a node.
    """

    def __init__(
        self,
        rules: Rules,
        streams: Mapping[TransportKind, PeerStreams],
        links: Callable[[int], NodeLinks],
    ) -> None:
        self._rules = rules
        self._streams = streams
        self._links = links
        self._choices: dict[int, Choice] = {}

    def open(
        self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None
    ) -> PeerStream:
        """Open a peer stream to a node. `on_end` is called when either side ends it."""
        links, preferred = self._links(member), self._preferred(member)

        def open_on(kind: TransportKind) -> PeerStream:
            stream = self._streams[kind].open(member, purpose, on_end=on_end)
            links.count_selection(kind, preferred, ServiceGroup.RAFT)
            return _TrackedStream(stream, links[kind], lambda: is_best(kind))

        def is_best(kind: TransportKind) -> bool:
            if links.rules.relayed:
                return first_verified(links, self._preferred(member)) in (kind, None)
            return _best_transport(links, self._preferred(member)) is kind

        if links.rules.relayed:
            return VerifiedStream(links, preferred, open_on)
        return open_on(_best_transport(links, preferred))

    def reset_backoff(self, member: int, purpose: str) -> None:
        """Reset the backoff of a failed connection, so that the next use reconnects."""
        for streams in self._streams.values():
            streams.reset_backoff(member, purpose)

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
            links[kind].probe_if_due()
        working_links = [links[kind] for kind in preferred if links[kind].circuit.state is _CLOSED]
        await asyncio.gather(*(link.is_usable(max_age=0.0) for link in working_links))
        if member in self._choices and len(preferred) == len(TransportKind):
            self._choices[member] = update_choice(
                self._choices[member],
                states={kind: links[kind].circuit.state for kind in preferred},
                round_trips={kind: links[kind].round_trip for kind in preferred},
                now=asyncio.get_running_loop().time(),
            )

    def _preferred(self, member: int) -> TransportOrder:
        choice = self._choices.setdefault(member, Choice())
        rules = self._links(member).rules
        return raft_transports(
            rules if rules.relayed else self._rules, choice.transport, self._streams
        )


def _best_transport(links: NodeLinks, preferred: TransportOrder) -> TransportKind:
    """Return the first transport known to work. gRPC needs no probe: all nodes serve it."""
    for kind in preferred:
        link = links[kind]
        is_verified = link.connected or kind is TransportKind.GRPC
        if is_verified and link.state(_SERVICE) is _CLOSED:
            return kind
        link.probe_if_due()
    return TransportKind.GRPC


class _TrackedStream:
    """A peer stream that reports its successes and failures to the transport's circuit breaker.

    :param is_best: returns whether this transport is still the best choice.
    """

    def __init__(self, stream: PeerStream, link: Link, is_best: Callable[[], bool]) -> None:
        self._stream = stream
        self._link = link
        self._is_best = is_best
        self._started_at = asyncio.get_running_loop().time()

    @property
    def target(self) -> str:
        return self._stream.target

    @property
    def is_superseded(self) -> bool:
        return self._stream.is_superseded or not self._is_best()

    async def wait_accepted(self) -> None:
        with self._record_failures():
            await self._stream.wait_accepted()
        self._link.record_reply(self._started_at)

    async def read(self) -> bytes:
        with self._record_failures():
            return await self._stream.read()

    async def write(self, frame: bytes) -> None:
        with self._record_failures():
            await self._stream.write(frame)

    def check(self) -> None:
        with self._record_failures():
            self._stream.check()

    async def finish(self) -> None:
        if self._link.circuit.state is not _CLOSED:
            # The transport has failed, so the peer cannot confirm that it has read everything.
            # Raise an error instead of waiting, and let Raft resend the messages.
            raise unavailable(self.target, "the transport has failed")
        with self._record_failures():
            await self._stream.finish()

    def close(self) -> None:
        self._stream.close()

    @contextmanager
    def _record_failures(self) -> Iterator[None]:
        try:
            yield
        except Unreachable as error:
            if error.code is Code.UNSUPPORTED:
                self._link.record_unsupported(_SERVICE)
            else:
                self._link.record_failure(self._started_at, error)
            raise
