"""The peer listener rejects callers by certificate and by membership, on every path."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc
import pytest

from blixard.consensus.core.messages import Message, MessageKind
from blixard.schema.methods import METHODS
from blixard.security.pki import NodeCredentials
from blixard.transport import admission
from blixard.transport.grpc.peer.handshakes import FIRST_CALL_SECONDS
from blixard.transport.grpc.peer.stream import SERVICE
from blixard.transport.peer_streams import PURPOSES
from tests.support.clocks.loop_clock import LoopClock
from tests.support.security.member_certificates import Authority, authority, member
from tests.transport.grpc.peer.harness import TIMEOUT_SECONDS, Net

PATHS = (
    *(f"{SERVICE}{purpose}" for purpose in (*PURPOSES, "Nope")),
    *(f"/blixard.v1.{row.key}" for row in METHODS),
    *("/blixard.v1.VmService/Nope", "/grpc.health.v1.Health/Check"),
)
THREE = member(3)


def channel(port: int, credentials: NodeCredentials, *, with_certificate: bool = True) -> Any:
    """Open a plain grpc channel the way a peer does."""
    own = (credentials.key_pem, credentials.cert_pem) if with_certificate else ()
    options = (("grpc.ssl_target_name_override", member(1).host),)
    trusted = grpc.ssl_channel_credentials(authority().issue(member(1)).ca_cert_pem, *own)
    return grpc.aio.secure_channel(f"127.0.0.1:{port}", trusted, options=options)


async def refusals(connection: Any, incarnation: str = "1") -> set[tuple[Any, str]]:
    """Call every path, and return the distinct statuses."""
    found = set()
    async with connection:
        for path in PATHS:
            call = connection.stream_stream(path)(metadata=(("blixard-incarnation", incarnation),))
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await asyncio.wait_for(call.read(), TIMEOUT_SECONDS)
            found.add((caught.value.code(), caught.value.details()))
    return found


@pytest.mark.parametrize(
    ("peer", "incarnation", "reason", "expected"),
    [
        (member(3, cluster="c2"), "1", admission.OTHER_CLUSTER, "belongs to cluster c2, not c1"),
        (THREE, "2", admission.OTHER_INCARNATION, "belongs to incarnation 2 of the cluster, not 1"),
        (member(4), "1", admission.NOT_A_MEMBER, "is not a member of this cluster"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_non_member_with_a_certificate_of_the_same_ca_is_rejected(
    peer: Any, incarnation: str, reason: str, expected: str
) -> None:
    net = Net()
    net.removed = {4}
    async with net.node(1) as node1:
        found = await refusals(channel(net.ports[1], authority().issue(peer)), incarnation)
        assert found == {
            (grpc.StatusCode.PERMISSION_DENIED, f"{peer.name} ({peer.number}) {expected}")
        }
        assert net.refused == [reason] * len(PATHS)
        assert node1.engine.received == node1.engine.placed == node1.engine.offers == []


@pytest.mark.parametrize("foreign", [True, False], ids=["foreign CA", "no certificate"])
async def test_caller_without_a_trusted_certificate_is_rejected(
    foreign: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        node2.wire.send(1, [Message(MessageKind.HEARTBEAT, to=1, sender=2)])
        await node1.engine.until(lambda: node1.engine.received != [])
        credentials = Authority().issue(THREE)
        found = await refusals(channel(net.ports[1], credentials, with_certificate=foreign))
        assert {code for code, _ in found} == {grpc.StatusCode.UNAVAILABLE}
        assert net.refused == []
        # grpc does not report failed handshakes. They are detected by the first-call timeout.
        LoopClock(monkeypatch).advance(FIRST_CALL_SECONDS)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not net.refused:
                await asyncio.sleep(0.01)
        assert set(net.refused) == {admission.UNAUTHENTICATED}


async def test_member_does_not_connect_to_the_wrong_node() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        net.via[2] = net.ports[1]
        net.refused.clear()
        node1.wire.send(2, [Message(MessageKind.APP, to=2, sender=1, index=7)])
        await node1.engine.until(lambda: node1.engine.lost == [2])
        assert node1.engine.received == node2.engine.received == []


async def test_removed_member_is_disconnected_immediately() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        node2.wire.send(1, [Message(MessageKind.APP, to=1, sender=2, index=1)])
        await node1.engine.until(lambda: node1.engine.indexes == [1])
        await node2.wire.propose(1, [b"x"])
        net.removed = {2}
        await node1.wire.forget(2)
        await node2.engine.until(lambda: node2.engine.lost == [1])
        node2.wire.send(1, [Message(MessageKind.APP, to=1, sender=2, index=2)])
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while admission.NOT_A_MEMBER not in net.refused:
                await asyncio.sleep(0.01)
        with pytest.raises(Exception, match=r"(not|no longer) a member of this cluster"):
            await node2.wire.propose(1, [b"y"])
        assert node1.engine.indexes == [1]
        assert node1.engine.placed == [(b"x",)]
