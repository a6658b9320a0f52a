"""Leadership, membership and automatic snapshots of a log in etcd."""

from __future__ import annotations

import asyncio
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


async def wait_for_leader(seen_by: Node, number: int) -> None:
    """Wait until node `seen_by` reports member `number` as the leader."""
    async for status in seen_by.engine.watch_status():
        if status.leader == number:
            return
    pytest.fail("the engine ended")


async def test_demoted_leader_hands_over_leadership(access: ClientConfig, tmp_path: Path) -> None:
    voters = [A]
    members = {"configuration": lambda _: ConfState(voters=tuple(voters))}
    a, b = (make(tmp_path, name, access, **members) for name in ("a", "b"))
    async with running(b, a):  # b starts first, but is not a voter
        await wait_for_leader(b, A)
        await wait_for_leader(a, A)
        assert a.engine.status().is_leader
        assert a.engine.member_progress()[A].active
        assert b.engine.member_progress() == {}
        voters[:] = [B]
        await a.engine.propose(b"a is demoted")
        await wait_for_leader(a, B)
        assert await a.engine.propose(b"by way of b") == (2, b"by way of b")


async def test_membership_changes_and_transfers_are_unsupported(
    access: ClientConfig, tmp_path: Path
) -> None:
    node = make(tmp_path, "a", access)
    async with running(node):
        for call in (
            node.engine.change_configuration(ConfChange()),
            node.engine.transfer_leadership(B),
        ):
            with pytest.raises(BlixardError, match="etcd's operator manages") as caught:
                await call
            assert caught.value.code is Code.UNSUPPORTED


async def test_lost_log_is_not_bootstrapped_again(access: ClientConfig, tmp_path: Path) -> None:
    def refuse() -> Identity:
        raise BlixardError(Code.FAILED_PRECONDITION, "this node had a log")

    lost = make(tmp_path, "a", access, bootstrap_identity=refuse)
    with pytest.raises(BlixardError, match="this node had a log"):
        await lost.engine.start()
    async with running(make(tmp_path, "a", access)):
        pass
    async with running(make(tmp_path, "a", access, bootstrap_identity=refuse)):
        pass


async def test_snapshots_are_made_as_the_log_grows(
    access: ClientConfig, shared_etcd: Etcd, tmp_path: Path
) -> None:
    a, b = (make(tmp_path, name, access, snapshot_entries=10) for name in ("a", "b"))
    async with running(a, b):
        for number in range(35):
            await b.engine.propose(b"%d" % number)
        # Snapshots are written in the background.
        list_keys = ("get", "--prefix", f"/test/{tmp_path}/log/", "--keys-only")
        async with asyncio.timeout(60):
            while len((await asyncio.to_thread(shared_etcd.ctl, *list_keys)).split()) >= 25:
                await asyncio.sleep(0.05)
    again = make(tmp_path, "a", access)
    async with running(again):
        assert again.machine.restored
        assert again.machine.entries == [b"%d" % number for number in range(35)]


async def test_start_fails_when_an_entry_cannot_be_applied(
    access: ClientConfig, tmp_path: Path
) -> None:
    node = make(tmp_path, "a", access)
    async with running(node):
        await node.engine.propose(b"one")
    again = make(tmp_path, "a", access)
    again.machine.index = 99  # makes it reject older entries
    with pytest.raises(BlixardError, match="failed to apply entry 1") as caught:
        await again.engine.start()
    assert caught.value.code is Code.INTERNAL
