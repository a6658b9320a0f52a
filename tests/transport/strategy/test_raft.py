"""Raft messages while their transport fails and recovers."""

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
from tests.transport.grpc.peer.harness import TIMEOUT_SECONDS, Net, Node
from tests.transport.grpc.peer.relay import Relay

GRPC, IROH = TransportKind.GRPC, TransportKind.IROH


class Pair:
    """Member 1 sends Raft messages to member 2, over QUIC when it works."""

    def __init__(self, node1: Node, node2: Node, peers: PeerRouter, relay: UdpRelay) -> None:
        self.node2 = node2
        self.relay = relay
        self._node1 = node1
        self._peers = peers
        self._sent = 0

    def state(self, kind: TransportKind) -> CircuitState:
        return self._peers.links_to(2)[kind].circuit.state

    def connected(self, kind: TransportKind) -> bool:
        return self._peers.links_to(2)[kind].connected

    def streams_opened(self, kind: TransportKind) -> int:
        """Return the number of peer streams opened over a transport."""
        return sum(
            int(sample.get("calls_total", 0))
            for (transport, _), sample in self._peers._metrics.samples().items()
            if transport == kind
        )

    async def send_until(self, condition: Callable[[], bool]) -> None:
        """Keep sending until `condition` is true and a message sent after that has arrived."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not condition():
                await self._send()
            last = self._sent
            while not any(index > last for index in self.node2.engine.indexes[-3:]):
                await self._send()

    async def _send(self) -> None:
        self._sent += 1
        self._node1.wire.send(
            2, [Message(MessageKind.APP, to=2, sender=1, term=1, index=self._sent)]
        )
        await asyncio.sleep(0.02)


@pytest.fixture
def net(monkeypatch: pytest.MonkeyPatch) -> Net:
    monkeypatch.setattr(Net, "over_quic", True)
    return Net()


@asynccontextmanager
async def pair(net: Net, transport: RaftTransport) -> AsyncIterator[Pair]:
    async with net.node(1) as node1, net.node(2) as node2, UdpRelay(net.ports[2]) as relay:
        node2.wire.serve(net.dispatcher)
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
            {GRPC: node1.wire.forwarder, IROH: quic},
            name_of=str,
            metrics=Metrics(version="1", node="n1").transports,
            timeouts=ProbeTimeouts(wait_seconds=2.0),
        )
        node1.wire.streams = streams = RaftStreams(
            rules, {GRPC: node1.grpc, IROH: quic}, peers.links_to
        )
        measuring = start_task(streams.measure())
        try:
            yield Pair(node1, node2, peers, relay)
        finally:
            measuring.cancel()
            await peers.close()
            await quic.close()


async def test_messages_start_over_grpc_and_switch_to_a_working_transport(net: Net) -> None:
    async with pair(net, RaftTransport.ALWAYS_IROH) as members:
        await members.send_until(lambda: members.streams_opened(IROH) > 0)
        assert members.streams_opened(GRPC) > 0
        members.relay.drop_all = True
        before = members.streams_opened(GRPC)
        await members.send_until(lambda: members.streams_opened(GRPC) > before)
        assert not members.connected(IROH)
        members.relay.drop_all = False
        before = members.streams_opened(IROH)
        await members.send_until(lambda: members.streams_opened(IROH) > before)
        assert members.state(IROH) is CircuitState.CLOSED
        indexes = members.node2.engine.indexes
        assert indexes == sorted(set(indexes))  # some were lost, but none was reordered


async def test_adaptive_mode_leaves_a_failed_transport(net: Net) -> None:
    async with pair(net, RaftTransport.ADAPTIVE) as members, Relay(net.ports[2]) as tcp:
        net.via[2] = tcp.port
        await members.send_until(lambda: members.connected(GRPC) and members.connected(IROH))
        assert members.streams_opened(IROH) == 0  # there is no reason to switch
        tcp.cut()
        await members.send_until(lambda: members.streams_opened(IROH) > 0)
        assert not members.connected(GRPC)
