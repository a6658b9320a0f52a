"""Runs the gRPC peer stream tests over QUIC, and adds the cases that are specific to QUIC."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from blixard.config.settings import Cluster, Settings
from blixard.daemon.peers.quic import QuicListener
from blixard.model.errors import BlixardError, Code
from blixard.transport.admission import Admission
from blixard.transport.calls import null_observer
from blixard.transport.limits import Limits
from blixard.transport.paths.udp_port import SharedUdpPort
from blixard.transport.peer_streams import ACCEPTED, MESSAGES, WriteFrame
from blixard.transport.quic.auth import QuicAuthenticator
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.framing import Head
from blixard.transport.quic.peer_streams import ALPNS, PeerStreamServer, QuicPeerStream
from blixard.transport.quic.ports import PeerAddress
from tests.support.security.member_certificates import authority
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.transport.grpc.peer.harness import Net
from tests.transport.grpc.peer.test_agent_streams import (
    test_agent_receives_the_updates_after_its_index,
    test_removed_member_receives_no_updates,
)
from tests.transport.grpc.peer.test_messages import (
    test_announced_address_of_a_new_member_is_used,
    test_messages_arrive_intact_and_in_order,
    test_messages_flow_in_both_directions_concurrently,
    test_queue_for_a_member_that_does_not_read_is_bounded,
    test_restarted_member_is_reconnected,
)
from tests.transport.grpc.peer.test_proposer import (
    test_cancelled_proposal_does_not_block_the_others,
    test_concurrent_proposals_are_appended_in_order,
    test_error_from_a_non_leader_keeps_its_details,
    test_outcome_is_unknown_when_the_leader_dies,
    test_proposal_to_an_unreachable_leader_is_safe_to_retry,
)
from tests.transport.grpc.peer.test_snapshots import (
    snapshot,
    test_second_concurrent_snapshot_is_rejected,
    test_slow_disk_applies_backpressure_to_the_sender,
    test_snapshot_arrives_intact,
    test_transfer_resumes_after_the_receiver_restarts,
)
from tests.transport.quic.harness import CLIENT, HOST, SERVER

__all__ = [
    "snapshot",
    "test_agent_receives_the_updates_after_its_index",
    "test_announced_address_of_a_new_member_is_used",
    "test_cancelled_proposal_does_not_block_the_others",
    "test_concurrent_proposals_are_appended_in_order",
    "test_error_from_a_non_leader_keeps_its_details",
    "test_messages_arrive_intact_and_in_order",
    "test_messages_flow_in_both_directions_concurrently",
    "test_outcome_is_unknown_when_the_leader_dies",
    "test_proposal_to_an_unreachable_leader_is_safe_to_retry",
    "test_queue_for_a_member_that_does_not_read_is_bounded",
    "test_removed_member_receives_no_updates",
    "test_restarted_member_is_reconnected",
    "test_second_concurrent_snapshot_is_rejected",
    "test_slow_disk_applies_backpressure_to_the_sender",
    "test_snapshot_arrives_intact",
    "test_transfer_resumes_after_the_receiver_restarts",
]


@pytest.fixture(autouse=True)
def over_quic(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Net, "over_quic", True)


@asynccontextmanager
async def peer_stream_to(port: int) -> AsyncIterator[QuicPeerStream]:
    """Open a peer stream from node 2 to node 1."""
    engine = QuicEngine(authority().issue(CLIENT))
    pool = ConnectionPool(engine, PeerAddress(HOST, port), server_name=SERVER.host)
    stream = QuicPeerStream(
        pool, Head(MESSAGES, incarnation=1), is_current=lambda: True, on_end=lambda: None
    )
    try:
        async with asyncio.timeout(60):
            yield stream
    finally:
        stream.close()
        await engine.close()


def admission() -> Admission:
    return Admission(SERVER, incarnation=1, is_member=lambda *_: True, on_refusal=lambda _: None)


async def test_internal_error_ends_the_peer_stream_on_both_sides() -> None:
    """Otherwise the remote member would wait for replies forever."""

    async def answer(*_: object) -> None:
        raise ValueError("a frame that nobody understands")

    server = QuicEngine(authority().issue(SERVER))
    accept = PeerStreamServer(QuicAuthenticator(ScriptedDispatcher(), admission()), answer).accept
    port = await server.listen(HOST, 0, alpns=ALPNS, accept=accept)
    try:
        async with peer_stream_to(port) as stream:
            with pytest.raises(BlixardError, match="see the daemon's log") as caught:
                await stream.wait_accepted()
        assert caught.value.code is Code.INTERNAL
    finally:
        await server.close()


async def test_shutdown_does_not_wait_for_peer_streams(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Unlike calls, peer streams never finish."""
    monkeypatch.setattr("blixard.daemon.peers.quic.GRACE_SECONDS", 3600.0)

    async def answer(
        member: int, purpose: str, address: str, frames: AsyncIterator[bytes], write: WriteFrame
    ) -> None:
        await write(ACCEPTED)
        async for _ in frames:
            pass

    listener = QuicListener(
        Settings(cluster=Cluster(bind_address=f"{HOST}:0")),
        ScriptedDispatcher(),
        admission(),
        answer,
        observer=null_observer,
        limits=Limits(),
        on_refusal=lambda _: None,
    )
    udp = await SharedUdpPort.bind(f"{HOST}:0")
    address = listener.open(authority().issue(SERVER), udp)
    async with peer_stream_to(int(address.rpartition(":")[2])) as stream:
        await stream.wait_accepted()
        await listener.close()
        with pytest.raises(BlixardError):
            await stream.read()
    udp.close()
