"""Members call each other over real gRPC and QUIC, with the same address table for both."""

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
from tests.transport.grpc.peer.harness import TIMEOUT_SECONDS, Net
from tests.transport.strategy.harness import GRPC, IROH, LONG_TIMEOUTS

ANNA = Principal(kind="token", name="änna", role=Role.OPERATOR, tenants=("t1",))
START = method("VmService", "StartVm")
LOCAL = method("MemberService", "TransferLeadership")
NODES = method("NodeService", "ListNodes")


def call(row: Method) -> Call:
    return Call(
        method=row, request=sample(row.request), principal=ANNA, transport="http", caller="job 7"
    )


@asynccontextmanager
async def calling(net: Net, number: int = 1) -> AsyncIterator[PeerRouter]:
    """Start member 1, which prefers QUIC for all calls."""
    async with net.node(number) as local:
        quic = QuicPeers(
            member(number),
            authority().issue(member(number)),
            incarnation=1,
            address=net.address(number),
            find_address=net.address,
        )
        peers = PeerRouter(
            Rules(mode=TransportMode.DUAL, prefer_iroh_for=frozenset(ServiceGroup)),
            {GRPC: local.wire.forwarder, IROH: quic},
            name_of=lambda number: f"n{number}",
            metrics=Metrics(version="1", node="n1").transports,
            timeouts=LONG_TIMEOUTS,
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


def received_calls(net: Net, row: Method) -> list[Call]:
    return [received for received in net.dispatcher.calls if received.method is row]


async def test_principal_is_the_same_over_both_transports(net: Net) -> None:
    async with calling(net) as peers, asyncio.timeout(TIMEOUT_SECONDS):
        async with net.node(2) as node2:
            node2.wire.serve(net.dispatcher)
            await peers.unary(2, call(START))
        net.over_quic = False
        async with net.node(2) as node2:
            node2.wire.serve(net.dispatcher)
            while len(received_calls(net, START)) < 2:
                try:
                    await peers.unary(2, call(START))
                except BlixardError as error:  # gRPC may not have reconnected yet
                    assert error.code is Code.UNAVAILABLE
                    await asyncio.sleep(0.05)
    first, second = received_calls(net, START)
    assert (first.transport, second.transport) == ("quic", "peer")
    for received in (first, second):
        assert (received.principal, received.entry_node, received.caller) == (ANNA, "n1", "job 7")


async def test_service_not_offered_over_quic_falls_back_to_grpc(net: Net) -> None:
    """This includes non-retryable calls, because they were never sent over QUIC."""
    net.families = (alpn("ClusterService"), alpn("NodeService"))
    async with calling(net) as peers, net.node(2) as node2, asyncio.timeout(TIMEOUT_SECONDS):
        node2.wire.serve(net.dispatcher)
        for row in (LOCAL, START, LOCAL, NODES):
            await peers.unary(2, call(row))
        assert peers.links_to(2)[IROH].circuit.state is CircuitState.CLOSED
        errors = peers._metrics.errors.labels(TransportKind.IROH, ServiceGroup.RAFT)
        assert errors._value.get() == 1  # a rejected service is not tried again
    assert [received.transport for received in received_calls(net, LOCAL)] == ["peer", "peer"]
    assert [received.transport for received in received_calls(net, START)] == ["peer"]
    assert [received.transport for received in received_calls(net, NODES)] == ["quic"]


async def test_member_without_an_address_is_unavailable(net: Net) -> None:
    async with calling(net) as peers, asyncio.timeout(TIMEOUT_SECONDS):
        with pytest.raises(BlixardError, match="address of member 3 is not known") as caught:
            await peers.unary(
                3,
                Call(method=NODES, request=r.ListNodesRequest(), principal=ANNA, transport="http"),
            )
    assert caught.value.code is Code.UNAVAILABLE
