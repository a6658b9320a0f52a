"""Real connections to a member with a standby address, and the size of their packets."""

from __future__ import annotations

import socket

import pytest

from blixard.consensus.core.messages import Message, MessageKind
from blixard.model.base import Value
from blixard.model.transport import TransportKind
from blixard.observability.metrics import Metrics
from blixard.schema.methods import method
from blixard.security.identity import local
from blixard.services.base.call import Call
from blixard.transport.grpc.peer.segment_size import SEGMENT_BYTES
from blixard.transport.strategy.peers import PeerRouter
from blixard.transport.strategy.rules import Rules
from tests.support.samples import sample
from tests.support.waiting import until
from tests.transport.grpc.peer.harness import Net, Node
from tests.transport.grpc.peer.relay import Relay

NODES = method("NodeService", "ListNodes")


async def test_listener_limits_the_size_of_segments() -> None:
    net = Net()
    async with net.node(2):
        with socket.create_connection(("127.0.0.1", net.ports[2])) as connection:
            assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) <= SEGMENT_BYTES


async def until_delivered(sender: Node, receiver: Node, term: int) -> None:
    def is_delivered() -> bool:
        sender.wire.send(2, [Message(MessageKind.HEARTBEAT, to=2, sender=1, term=term)])
        return any(message.term == term for _, message in receiver.engine.received)

    await until(is_delivered)


@pytest.mark.parametrize("over_quic", [False, True], ids=["grpc", "quic"])
async def test_raft_messages_reach_a_member_whose_preferred_address_is_silent(
    *, over_quic: bool
) -> None:
    net = Net()
    net.over_quic = over_quic
    async with net.node(1) as node1, net.node(2) as node2, Relay(net.ports[2]) as switch:
        net.standby[2] = (net.address(2),)
        net.via[2] = switch.port
        switch.cut()
        await until_delivered(node1, node2, term=1)
        assert node1.wire.addresses.standby_addresses_in_use() == {2: net.standby[2][0]}


async def test_call_is_repeated_at_the_standby_address() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2, Relay(net.ports[2]) as switch:
        node2.wire.serve(net.dispatcher)
        net.standby[2] = (net.address(2),)
        net.via[2] = switch.port
        peers = PeerRouter(
            Rules(),
            {TransportKind.GRPC: node1.wire.forwarder},
            name_of=str,
            metrics=Metrics(version="1", node="n1").transports,
            selector=node1.wire.selector,
        )
        reply = sample(NODES.reply)

        async def lose_reply(call: Call) -> Value:
            switch.cut()
            node1.wire.selector.check_if_due(2, interval=0.0)
            return reply

        net.dispatcher.on_unary(NODES, lose_reply)
        call = Call(
            method=NODES, request=sample(NODES.request), principal=local(), transport="http"
        )
        assert await peers.unary(2, call) == reply
        assert node1.wire.addresses.find(2) == net.standby[2][0]
        await peers.close()
