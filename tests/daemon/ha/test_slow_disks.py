"""Slow log disks fence no guest on a healthy host, and are named. All timeouts are the defaults."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.replicated.members import MemberRole
from tests.support.clusters.operated import OperatedCluster
from tests.support.simulation.cluster import SimulatedCluster
from tests.support.simulation.intervals import RAFT_TIMING

# Only simulated hosts have slow disks and a guard.
pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

NODES = ("node1", "node2", "node3")
LEADER, SURVIVORS = "node3", ("node1", "node2")


@pytest.fixture
async def cluster(
    new_cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> SimulatedCluster:
    """Each of three voters has an armed VM on a shared pool, and one with replicas."""
    cluster = new_cluster
    assert isinstance(cluster, SimulatedCluster)
    monkeypatch.setitem(RAFT_TIMING, "tick_seconds", 0.25)
    monkeypatch.setitem(RAFT_TIMING, "election_ticks", 4)
    await cluster.open()
    await cluster.add_hosts(*NODES[1:], role=MemberRole.VOTER)
    await cluster.until(lambda: len(cluster.state.leases) == len(NODES))
    await cluster.add_shared_pool()
    for node in NODES:
        await cluster.add_vm(f"shared-{node}", "--pool shared --ha restart", node=node)
        await cluster.add_vm(f"copied-{node}", "--copies 2 --ha restart", node=node)
    await cluster.until(lambda: all(vm.is_armed for vm in cluster.state.vms.values()))
    await cluster.client.transfer_leadership(LEADER)
    return cluster


async def assert_leases_hold(
    cluster: SimulatedCluster, nodes: tuple[str, ...], seconds: int
) -> None:
    guests = {node: set(cluster[node].domains.active()) for node in nodes}
    for second in range(seconds):
        await asyncio.sleep(1)
        for node, uuids in guests.items():
            assert all(map(cluster[node].domains.is_executing, uuids)), (node, second)


def leader_of(cluster: SimulatedCluster) -> tuple[str, int]:
    status = cluster["node1"].context.cluster_ports.membership.status()
    return cluster.state.member_by_id(status.leader).name, status.term


@pytest.mark.parametrize("seconds", [4.5, 6])
async def test_leader_stays_if_all_disks_are_slow(
    cluster: SimulatedCluster, seconds: float
) -> None:
    before = leader_of(cluster)
    cluster.storage.flush_seconds |= dict.fromkeys(NODES, seconds)
    await assert_leases_hold(cluster, NODES, 120)
    assert leader_of(cluster) == before
    for node in NODES:
        problem = await cluster.problem("log_disk_slow", f"node/{node}")
        assert f"{node}/data/raft/entries" in problem.detail and problem.severity == "critical"
    cluster.storage.flush_seconds.clear()
    await cluster.until_cleared(problem)


@pytest.mark.parametrize("seconds", [1.5, 20])
async def test_slow_leader_yields_to_faster_voters(
    cluster: SimulatedCluster, seconds: float
) -> None:
    cluster.storage.flush_seconds[LEADER] = seconds
    await assert_leases_hold(cluster, NODES, 90)
    assert leader_of(cluster)[0] in SURVIVORS
    assert (await cluster.problem("log_disk_slow", f"node/{LEADER}")).severity == "warning"
    plan = await cluster.run("node drain node2 --dry-run")
    assert f"the quorum depends on {LEADER}" in plan
    assert f"the quorum depends on {LEADER}" in await cluster.run("cluster ha plan")
    cluster.storage.flush_seconds.clear()


@pytest.mark.parametrize(
    ("slow", "seconds"), [(NODES, 1.2), (("node2",), 2.5), (NODES, 2.5)], ids=str
)
async def test_survivors_elect_a_leader_within_the_lease(
    cluster: SimulatedCluster, slow: tuple[str, ...], seconds: float
) -> None:
    cluster.storage.flush_seconds |= dict.fromkeys(slow, seconds)
    await assert_leases_hold(cluster, NODES, 20)
    cluster[LEADER].cut_power()
    await assert_leases_hold(cluster, SURVIVORS, 60)
    await cluster.problem("log_disk_slow", "node/node2")
    for name in (f"shared-{LEADER}", f"copied-{LEADER}"):
        await cluster.until(lambda name=name: cluster.vm(name).node in SURVIVORS)
    cluster.storage.flush_seconds.clear()


async def test_slow_disk_is_named_without_a_quorum(cluster: SimulatedCluster) -> None:
    cluster.storage.flush_seconds |= dict.fromkeys(NODES, 100)
    problem = await cluster.problem("no_quorum", "cluster", "slow disks")
    assert "The log disk of" in problem.detail
    await cluster.problem("log_disk_slow", "node/node2")
    cluster.storage.flush_seconds.clear()
    await cluster.until_cleared(problem)
