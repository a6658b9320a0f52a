"""Raft's messages while their transport fails and comes back."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest

from blixard.consensus.core.messages import Message, MessageKind
from blixard.model.transport import CircuitState, RaftTransport, TransportKind, TransportMode
from blixard.observability.metrics import Metrics
from blixard.transport.quic.members import QuicPeers
from blixard.transport.strategy.link import ProbeTimeouts
from blixard.transport.strategy.peers import PeerRouter
from blixard.transport.strategy.raft import RaftStreams
from blixard.transport.strategy.rules import Rules
from tests.support.network.udp_relay import UdpRelay
from tests.support.security.member_certificates import authority, member
from tests.support.tasks import start_task
from tests.transport.grpc.peer.harness import PATIENCE, Net, Node
from tests.transport.grpc.peer.relay import Relay

GRPC, IROH = TransportKind.GRPC, TransportKind.IROH


class Pair:
    """Member 1 sends Raft's messages to member 2, over QUIC where that works."""

    def __init__(self, one: Node, two: Node, peers: PeerRouter, relay: UdpRelay) -> None:
        self.two = two
        self.relay = relay
        self._one = one
        self._peers = peers
        self._sent = 0

    def state(self, kind: TransportKind) -> CircuitState:
        return self._peers.links_to(2)[kind].circuit.state

    def connected(self, kind: TransportKind) -> bool:
        return self._peers.links_to(2)[kind].connected

    def lines(self, kind: TransportKind) -> int:
        """How many lines were opened over a transport."""
        return sum(
            int(figure.get("calls_total", 0))
            for (transport, _), figure in self._peers._metrics.samples().items()
            if transport == kind
        )

    async def send_until(self, holds: Callable[[], bool]) -> None:
        """Send, as Raft does, until something holds and what was sent after that has arrived."""
        async with asyncio.timeout(PATIENCE):
            while not holds():
                await self._send()
            last = self._sent
            while not any(index > last for index in self.two.engine.indexes[-3:]):
                await self._send()

    async def _send(self) -> None:
        self._sent += 1
        self._one.wire.send(2, [Message(MessageKind.APP, to=2, sender=1, term=1, index=self._sent)])
        await asyncio.sleep(0.02)


@pytest.fixture
def net(monkeypatch: pytest.MonkeyPatch) -> Net:
    monkeypatch.setattr(Net, "over_quic", True)
    return Net()


@asynccontextmanager
async def pair(net: Net, transport: RaftTransport) -> AsyncIterator[Pair]:
    async with net.node(1) as one, net.node(2) as two, UdpRelay(net.ports[2]) as relay:
        two.wire.serve(net.dispatcher)
        quic = QuicPeers(
            member(1),
            authority().issue(member(1)),
            incarnation=1,
            address=net.address(1),
            find_address=lambda _: f"127.0.0.1:{relay.port}",
        )
        rules = Rules(mode=TransportMode.DUAL, raft_transport=transport)
        peers = PeerRouter(
            rules,
            {GRPC: one.wire.forwarder, IROH: quic},
            name_of=str,
            metrics=Metrics(version="1", node="n1").transports,
            timeouts=ProbeTimeouts(wait_seconds=2.0),
        )
        one.wire.streams = lines = RaftStreams(rules, {GRPC: one.grpc, IROH: quic}, peers.links_to)
        measuring = start_task(lines.measure())
        try:
            yield Pair(one, two, peers, relay)
        finally:
            measuring.cancel()
            await peers.close()
            await quic.close()


async def test_they_begin_over_grpc_and_move_to_what_works(net: Net) -> None:
    async with pair(net, RaftTransport.ALWAYS_IROH) as made:
        await made.send_until(lambda: made.lines(IROH) > 0)
        assert made.lines(GRPC) > 0
        made.relay.drop_all = True
        before = made.lines(GRPC)
        await made.send_until(lambda: made.lines(GRPC) > before)
        assert not made.connected(IROH)
        made.relay.drop_all = False
        before = made.lines(IROH)
        await made.send_until(lambda: made.lines(IROH) > before)
        assert made.state(IROH) is CircuitState.CLOSED
        indexes = made.two.engine.indexes
        assert indexes == sorted(set(indexes))  # some were lost, but nothing old came after newer


async def test_adaptive_ones_leave_a_transport_that_fails(net: Net) -> None:
    async with pair(net, RaftTransport.ADAPTIVE) as made, Relay(net.ports[2]) as tcp:
        net.via[2] = tcp.port
        await made.send_until(lambda: made.connected(GRPC) and made.connected(IROH))
        assert made.lines(IROH) == 0  # nothing speaks for a change
        tcp.cut()
        await made.send_until(lambda: made.lines(IROH) > 0)
        assert not made.connected(GRPC)
