"""Who is turned away, whatever is called: by the certificate, and by the members' table."""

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
from tests.transport.grpc.peer.harness import PATIENCE, Net

PATHS = (
    *(f"{SERVICE}{purpose}" for purpose in (*PURPOSES, "Nope")),
    *(f"/blixard.v1.{row.key}" for row in METHODS),
    *("/blixard.v1.VmService/Nope", "/grpc.health.v1.Health/Check"),
)
THREE = member(3)


def channel(port: int, credentials: NodeCredentials, *, proved: bool = True) -> Any:
    """As a peer connects, with what grpc itself has."""
    own = (credentials.key_pem, credentials.cert_pem) if proved else ()
    options = (("grpc.ssl_target_name_override", member(1).host),)
    trusted = grpc.ssl_channel_credentials(authority().issue(member(1)).ca_cert_pem, *own)
    return grpc.aio.secure_channel(f"127.0.0.1:{port}", trusted, options=options)


async def refusals(connection: Any, incarnation: str = "1") -> set[tuple[Any, str]]:
    """How each path answers a call."""
    found = set()
    async with connection:
        for path in PATHS:
            call = connection.stream_stream(path)(metadata=(("blixard-incarnation", incarnation),))
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await asyncio.wait_for(call.read(), PATIENCE)
            found.add((caught.value.code(), caught.value.details()))
    return found


@pytest.mark.parametrize(
    ("who", "incarnation", "reason", "said"),
    [
        (member(3, cluster="c2"), "1", admission.OTHER_CLUSTER, "belongs to cluster c2, not c1"),
        (THREE, "2", admission.OTHER_INCARNATION, "is of incarnation 2 of the cluster, not 1"),
        (member(4), "1", admission.NOT_A_MEMBER, "is no member of this cluster"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_a_stranger_of_the_same_ca(
    who: Any, incarnation: str, reason: str, said: str
) -> None:
    net = Net()
    net.removed = {4}
    async with net.node(1) as one:
        found = await refusals(channel(net.ports[1], authority().issue(who)), incarnation)
        assert found == {(grpc.StatusCode.PERMISSION_DENIED, f"{who.name} ({who.number}) {said}")}
        assert net.refused == [reason] * len(PATHS)
        assert one.engine.received == one.engine.placed == one.engine.offers == []


@pytest.mark.parametrize("foreign", [True, False], ids=["foreign CA", "no certificate"])
async def test_who_proves_nothing(foreign: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        two.wire.send(1, [Message(MessageKind.HEARTBEAT, to=1, sender=2)])
        await one.engine.until(lambda: one.engine.received != [])
        credentials = Authority().issue(THREE)
        found = await refusals(channel(net.ports[1], credentials, proved=foreign))
        assert {code for code, _ in found} == {grpc.StatusCode.UNAVAILABLE}
        assert net.refused == []
        # grpc says nothing of them: they are missed when their time is over.
        LoopClock(monkeypatch).advance(FIRST_CALL_SECONDS)
        async with asyncio.timeout(PATIENCE):
            while not net.refused:
                await asyncio.sleep(0.01)
        assert set(net.refused) == {admission.UNAUTHENTICATED}


async def test_a_member_connects_to_no_other_than_it_means() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        net.via[2] = net.ports[1]
        net.refused.clear()
        one.wire.send(2, [Message(MessageKind.APP, to=2, sender=1, index=7)])
        await one.engine.until(lambda: one.engine.lost == [2])
        assert one.engine.received == two.engine.received == []


async def test_a_removed_member_is_cut_off_at_once() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        two.wire.send(1, [Message(MessageKind.APP, to=1, sender=2, index=1)])
        await one.engine.until(lambda: one.engine.indexes == [1])
        await two.wire.propose(1, [b"x"])
        net.removed = {2}
        await one.wire.forget(2)
        await two.engine.until(lambda: two.engine.lost == [1])
        two.wire.send(1, [Message(MessageKind.APP, to=1, sender=2, index=2)])
        async with asyncio.timeout(PATIENCE):
            while admission.NOT_A_MEMBER not in net.refused:
                await asyncio.sleep(0.01)
        with pytest.raises(Exception, match="no member of this cluster"):
            await two.wire.propose(1, [b"y"])
        assert one.engine.indexes == [1]
        assert one.engine.placed == [(b"x",)]
