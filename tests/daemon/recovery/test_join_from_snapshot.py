"""A node joins a cluster whose newest snapshot has an outdated list of members."""

from __future__ import annotations

import asyncio
import shutil

import pytest

from blixard.daemon.cluster.force_new_cluster import prepare_from_backup
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.peers.missed_members import MissedMembers
from blixard.model.base import Value
from blixard.model.cluster import Member
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRole
from blixard.model.requests import ListMembersReply
from tests.support.clusters.operated import OperatedCluster
from tests.support.simulation.cluster import SimulatedCluster


async def test_a_new_node_follows_a_leader_that_joined_after_the_snapshot(
    cluster: OperatedCluster,
) -> None:
    # A restored log begins with a snapshot that lists one member.
    first, backup = cluster["node1"], cluster.root / "cluster.state"
    await cluster.client.backup_state(backup)
    await first.stop()
    shutil.rmtree(first.data_dir / "raft")
    prepare_from_backup(first.load_settings(), backup, unix_ms()).replace_log(unix_ms())
    await first.start()
    await cluster.add_hosts("node2", role=MemberRole.VOTER)
    await cluster.client.transfer_leadership("node2")
    await cluster.add_hosts("node3")
    assert set(cluster["node3"].context.state.members) == set(cluster.hosts)


async def test_a_node_that_missed_the_leaders_join_follows_that_leader(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await cluster["node2"].stop()
    await cluster.add_hosts("node3", role=MemberRole.VOTER)
    await cluster.client.transfer_leadership("node3")
    await cluster["node2"].start()
    await cluster.until(lambda: "node3" in cluster["node2"].context.state.members)
    assert (await cluster.client.members()).leader == "node3"


@pytest.mark.virtual_time  # Only simulated hosts have links that a test can cut.
async def test_a_learner_that_remembers_the_former_leader_follows_the_new_leader(
    cluster: SimulatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    cluster.network.cut("node1", "node2")
    cluster.network.cut("node3", "node2")
    await cluster.add_hosts("node3", role=MemberRole.VOTER)
    await cluster.client.transfer_leadership("node3")
    cluster.network.repair("node1", "node2")
    cluster.network.repair("node3", "node2")
    await cluster.until(lambda: "node3" in cluster["node2"].context.state.members)


async def test_only_a_caller_that_a_member_lists_is_confirmed() -> None:
    missed, answered = MissedMembers(), asyncio.Event()

    async def call_peer(name: str, request: Value) -> Value:
        if name == "unreachable":
            raise BlixardError(Code.UNAVAILABLE, "no connection")
        answered.set()
        return ListMembersReply(members=(Member(name="node3", id=3),))

    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(missed.run(lambda: ["unreachable", "node1"], call_peer))
        assert not missed.confirm("node3", 3)
        await answered.wait()
        task.cancel()
    assert missed.confirm("node3", 3)
    assert not missed.confirm("node3", 4)
    assert not missed.confirm("node4", 3)
