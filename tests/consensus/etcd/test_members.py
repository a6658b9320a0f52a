"""Who leads a log in etcd, whose it is, and what happens by itself."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.consensus.core.messages import ConfChange, ConfState
from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.storage.raft.identity import Identity
from blixard.model.errors import BlixardError, Code
from tests.consensus.etcd.harness import Node, make, running
from tests.support.clusters.etcd import Etcd

A, B = ord("a"), ord("b")


@pytest.fixture
def access(shared_etcd: Etcd) -> ClientConfig:
    return ClientConfig(endpoints=shared_etcd.endpoints)


async def leads(seen_by: Node, number: int) -> None:
    """Wait until a node sees that member lead."""
    async for standing in seen_by.engine.watch_status():
        if standing.leader == number:
            return
    pytest.fail("the engine ended")


async def test_who_has_no_vote_any_more_hands_over(access: ClientConfig, tmp_path: Path) -> None:
    voters = [A]
    members = {"configuration": lambda _: ConfState(voters=tuple(voters))}
    a, b = (make(tmp_path, name, access, **members) for name in ("a", "b"))
    async with running(b, a):  # b is there first, and does not stand for election
        await leads(b, A)
        await leads(a, A)
        assert a.engine.status().is_leader
        assert a.engine.member_progress()[A].active
        assert b.engine.member_progress() == {}
        voters[:] = [B]
        await a.engine.propose(b"a is demoted")
        await leads(a, B)
        assert await a.engine.propose(b"by way of b") == (2, b"by way of b")


async def test_members_of_etcd_are_not_ours_to_change(access: ClientConfig, tmp_path: Path) -> None:
    node = make(tmp_path, "a", access)
    async with running(node):
        for call in (
            node.engine.change_configuration(ConfChange()),
            node.engine.transfer_leadership(B),
        ):
            with pytest.raises(BlixardError, match="managed by who runs it") as caught:
                await call
            assert caught.value.code is Code.UNSUPPORTED


async def test_a_log_that_was_there_is_never_begun_anew(
    access: ClientConfig, tmp_path: Path
) -> None:
    def refuse() -> Identity:
        raise BlixardError(Code.FAILED_PRECONDITION, "this node had a log")

    lost = make(tmp_path, "a", access, founder=refuse)
    with pytest.raises(BlixardError, match="this node had a log"):
        await lost.engine.start()
    async with running(make(tmp_path, "a", access)):
        pass
    async with running(make(tmp_path, "a", access, founder=refuse)):
        pass


async def test_snapshots_are_made_as_the_log_grows(
    access: ClientConfig, shared_etcd: Etcd, tmp_path: Path
) -> None:
    a, b = (make(tmp_path, name, access, snapshot_entries=10) for name in ("a", "b"))
    async with running(a, b):
        for number in range(35):
            await b.engine.propose(b"%d" % number)
    kept = shared_etcd.ctl("get", "--prefix", f"/test/{tmp_path}/log/", "--keys-only").split()
    assert len(kept) < 25
    again = make(tmp_path, "a", access)
    async with running(again):
        assert again.machine.restored
        assert again.machine.entries == [b"%d" % number for number in range(35)]


async def test_a_command_that_nobody_can_apply_stops_the_start_too(
    access: ClientConfig, tmp_path: Path
) -> None:
    node = make(tmp_path, "a", access)
    async with running(node):
        await node.engine.propose(b"one")
    again = make(tmp_path, "a", access)
    again.machine.index = 99  # it refuses older entries
    with pytest.raises(BlixardError, match="entry 1 cannot be applied") as caught:
        await again.engine.start()
    assert caught.value.code is Code.INTERNAL
