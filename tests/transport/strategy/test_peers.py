"""Members call each other over the real gRPC and QUIC, and find each other by the same table."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.transport import CircuitState, ServiceGroup, TransportKind, TransportMode
from blixard.observability.metrics import Metrics
from blixard.schema.methods import Method, method
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from blixard.transport.quic.alpn_protocols import alpn
from blixard.transport.quic.members import QuicPeers
from blixard.transport.strategy.peers import PeerRouter
from blixard.transport.strategy.rules import Rules
from tests.support.samples import sample
from tests.support.security.member_certificates import authority, member
from tests.transport.grpc.peer.harness import PATIENCE, Net
from tests.transport.strategy.harness import GRPC, IROH, SLOW

ANNA = Principal(kind="token", name="änna", role=Role.OPERATOR, tenant="t1")
START = method("VmService", "StartVm")
LOCAL = method("MemberService", "TransferLeadership")
NODES = method("NodeService", "ListNodes")


def call(row: Method) -> Call:
    return Call(
        method=row, request=sample(row.request), principal=ANNA, transport="http", caller="job 7"
    )


@asynccontextmanager
async def calling(net: Net, number: int = 1) -> AsyncIterator[PeerRouter]:
    """Member 1, which prefers QUIC for all of its calls."""
    async with net.node(number) as one:
        quic = QuicPeers(
            member(number),
            authority().issue(member(number)),
            incarnation=1,
            address=net.address(number),
            find_address=net.address,
        )
        peers = PeerRouter(
            Rules(mode=TransportMode.DUAL, prefer_iroh_for=frozenset(ServiceGroup)),
            {GRPC: one.wire.forwarder, IROH: quic},
            name_of=lambda number: f"n{number}",
            metrics=Metrics(version="1", node="n1").transports,
            timeouts=SLOW,
        )
        try:
            yield peers
        finally:
            await peers.close()
            await quic.close()


@pytest.fixture
def net(monkeypatch: pytest.MonkeyPatch) -> Net:
    monkeypatch.setattr(Net, "over_quic", True)
    return Net()


def came(net: Net, row: Method) -> list[Call]:
    return [one for one in net.dispatcher.calls if one.method is row]


async def test_who_calls_is_the_same_over_both(net: Net) -> None:
    async with calling(net) as peers, asyncio.timeout(PATIENCE):
        async with net.node(2) as two:
            two.wire.serve(net.dispatcher)
            await peers.unary(2, call(START))
        net.over_quic = False
        async with net.node(2) as two:
            two.wire.serve(net.dispatcher)
            while len(came(net, START)) < 2:
                try:
                    await peers.unary(2, call(START))
                except BlixardError as error:  # gRPC may not have noticed that it is back
                    assert error.code is Code.UNAVAILABLE
                    await asyncio.sleep(0.05)
    first, second = came(net, START)
    assert (first.transport, second.transport) == ("quic", "peer")
    for one in (first, second):
        assert (one.principal, one.entry_node, one.caller) == (ANNA, "n1", "job 7")


async def test_what_a_node_does_not_serve_over_quic_goes_over_grpc(net: Net) -> None:
    """Also what may be sent once: it never was."""
    net.families = (alpn("ClusterService"), alpn("NodeService"))
    async with calling(net) as peers, net.node(2) as two, asyncio.timeout(PATIENCE):
        two.wire.serve(net.dispatcher)
        for row in (LOCAL, START, LOCAL, NODES):
            await peers.unary(2, call(row))
        assert peers.links_to(2)[IROH].circuit.state is CircuitState.CLOSED
        errors = peers._metrics.errors.labels(TransportKind.IROH, ServiceGroup.RAFT)
        assert errors._value.get() == 1  # it is not asked again for what it has refused
    assert [one.transport for one in came(net, LOCAL)] == ["peer", "peer"]
    assert [one.transport for one in came(net, START)] == ["peer"]
    assert [one.transport for one in came(net, NODES)] == ["quic"]


async def test_a_member_without_an_address_is_said_to_be_unknown(net: Net) -> None:
    async with calling(net) as peers, asyncio.timeout(PATIENCE):
        with pytest.raises(BlixardError, match="address of member 3 is not known") as caught:
            await peers.unary(
                3,
                Call(method=NODES, request=r.ListNodesRequest(), principal=ANNA, transport="http"),
            )
    assert caught.value.code is Code.UNAVAILABLE
