"""Raft's lines over QUIC keep what those over gRPC promise: the same tests on another transport."""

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
    test_an_agent_hears_what_follows_its_place,
    test_who_is_no_member_hears_nothing,
)
from tests.transport.grpc.peer.test_messages import (
    test_a_member_that_reads_nothing_costs_bounded_memory,
    test_a_restarted_member_is_connected_again,
    test_both_directions_at_once,
    test_messages_arrive_whole_and_in_order,
)
from tests.transport.grpc.peer.test_proposer import (
    test_a_caller_that_goes_away_holds_up_nobody,
    test_a_leader_that_dies_leaves_the_fate_unknown,
    test_many_at_once_are_placed_in_their_order,
    test_nobody_there_means_surely_not_in_the_log,
    test_the_refusal_of_who_does_not_lead_comes_back_whole,
)
from tests.transport.grpc.peer.test_snapshots import (
    snapshot,
    test_a_member_that_takes_another_one_says_so,
    test_a_slow_disk_holds_up_the_sender,
    test_a_snapshot_arrives_whole,
    test_it_goes_on_where_a_dead_member_left_off,
)
from tests.transport.quic.harness import CLIENT, HOST, SERVER

__all__ = [
    "snapshot",
    "test_a_caller_that_goes_away_holds_up_nobody",
    "test_a_leader_that_dies_leaves_the_fate_unknown",
    "test_a_member_that_reads_nothing_costs_bounded_memory",
    "test_a_member_that_takes_another_one_says_so",
    "test_a_restarted_member_is_connected_again",
    "test_a_slow_disk_holds_up_the_sender",
    "test_a_snapshot_arrives_whole",
    "test_an_agent_hears_what_follows_its_place",
    "test_both_directions_at_once",
    "test_it_goes_on_where_a_dead_member_left_off",
    "test_many_at_once_are_placed_in_their_order",
    "test_messages_arrive_whole_and_in_order",
    "test_nobody_there_means_surely_not_in_the_log",
    "test_the_refusal_of_who_does_not_lead_comes_back_whole",
    "test_who_is_no_member_hears_nothing",
]


@pytest.fixture(autouse=True)
def over_quic(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Net, "over_quic", True)


@asynccontextmanager
async def line_to(port: int) -> AsyncIterator[QuicPeerStream]:
    """A line from node 2 to node 1."""
    engine = QuicEngine(authority().issue(CLIENT))
    there = ConnectionPool(engine, PeerAddress(HOST, port), server_name=SERVER.host)
    line = QuicPeerStream(
        there, Head(MESSAGES, incarnation=1), is_current=lambda: True, on_end=lambda: None
    )
    try:
        async with asyncio.timeout(60):
            yield line
    finally:
        line.close()
        await engine.close()


def admission() -> Admission:
    return Admission(SERVER, incarnation=1, is_member=lambda *_: True, on_refusal=lambda _: None)


async def test_a_line_that_fails_on_a_defect_ends_for_both() -> None:
    """Else its member would wait for answers for ever."""

    async def answer(*_: object) -> None:
        raise ValueError("a frame that nobody understands")

    server = QuicEngine(authority().issue(SERVER))
    accept = PeerStreamServer(QuicAuthenticator(ScriptedDispatcher(), admission()), answer).accept
    port = await server.listen(HOST, 0, alpns=ALPNS, accept=accept)
    try:
        async with line_to(port) as line:
            with pytest.raises(BlixardError, match="its log says more") as caught:
                await line.wait_accepted()
        assert caught.value.code is Code.INTERNAL
    finally:
        await server.close()


async def test_a_node_that_stops_does_not_wait_for_the_lines_of_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They have no end; calls have."""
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
    address = await listener.open(authority().issue(SERVER))
    async with line_to(int(address.rpartition(":")[2])) as line:
        await line.wait_accepted()
        await listener.close()
        with pytest.raises(BlixardError):
            await line.read()
