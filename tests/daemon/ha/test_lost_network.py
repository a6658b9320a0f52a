"""A host whose guests have lost their network gives them away, between three complete daemons."""

from __future__ import annotations

import asyncio

import pytest

from blixard.hypervisor.contract.backend import DomainState
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationState
from blixard.model.problem import ProblemKind
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import VmState
from blixard.reconcile.replication.replicator import Replicator
from blixard.state.nodes.health import health_of
from tests.support.clusters.operated import OperatedCluster

pytestmark = pytest.mark.slow


@pytest.fixture
async def lan(new_cluster: OperatedCluster) -> OperatedCluster:
    """Three voters, and the armed VM web on node2 and on a VXLAN network."""
    cluster = new_cluster
    await cluster.open()
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    await cluster.add_shared_pool()
    await cluster.run("network create lan --subnet 10.20.0.0/24")
    await cluster.until(lambda: sum(lease.guard for lease in cluster.state.leases.values()) == 3)
    options = "--image tiny --memory 64MiB --pool shared --nic network=lan --ha restart"
    await cluster.run(f"vm create web --node node2 {options}")
    await cluster.until(lambda: cluster.vm("web").is_armed)
    return cluster


def set_uplink(cluster: OperatedCluster, node: str, *, is_up: bool) -> None:
    cluster[node].backend.faults.has_uplink = lambda network: is_up


async def until_moved(cluster: OperatedCluster) -> None:
    await cluster.until(lambda: cluster.vm("web").node != "node2")
    await cluster.until(lambda: cluster.vm("web").state is VmState.RUNNING)


async def test_flapping_uplink_moves_a_vm_once_and_live(lan: OperatedCluster) -> None:
    for _ in range(3):
        set_uplink(lan, "node2", is_up=False)
        await lan.until(lambda: health_of(lan.state, "node2").lost_uplinks)
        set_uplink(lan, "node2", is_up=True)
        await lan.until(lambda: not health_of(lan.state, "node2").lost_uplinks)
    await until_moved(lan)
    await lan.until(lambda: lan.vm("web").is_armed)
    assert [op.state for op in lan.state.operations.values()] == [OperationState.COMPLETED]
    assert not lan.vm("web").failover_ages_ms


async def test_guest_that_cannot_migrate_fails_over(lan: OperatedCluster) -> None:
    error = BlixardError(Code.UNAVAILABLE, "the migration's connection was closed")
    lan["node2"].backend.faults.failure = lambda call, uuid: error if call == "send" else None
    set_uplink(lan, "node2", is_up=False)
    await lan.problem(ProblemKind.NETWORK_UNAVAILABLE, "network/lan")
    await until_moved(lan)
    assert len(lan.vm("web").failover_ages_ms or ()) == 1
    await lan.until(lambda: not lan["node2"].guest_devices())


@pytest.fixture
async def replicated(lan: OperatedCluster) -> OperatedCluster:
    """Add the armed VM db on node2, which cannot migrate, and whose replica is updated hourly."""
    options = "--nic network=lan --ha restart --copies 1 --copy-every 1h"
    await lan.add_vm("db", options, node="node2")
    await lan.until(lambda: lan.vm("db").is_armed)
    error = BlixardError(Code.UNAVAILABLE, "the migration's connection was closed")
    lan["node2"].backend.faults.failure = lambda call, uuid: error if call == "send" else None
    return lan


@pytest.mark.virtual_time
async def test_replica_gets_the_last_changes_before_the_failover(
    replicated: OperatedCluster,
) -> None:
    cluster, faults = replicated, replicated["node2"].backend.faults
    written, failure = [cluster.write("db", "early")], faults.failure

    def write_until_paused(call: str, uuid: str) -> BlixardError | None:
        if call == "pause":
            written.append(cluster.write("db", "last"))
        return failure(call, uuid)

    faults.failure = write_until_paused
    set_uplink(cluster, "node2", is_up=False)
    await cluster.until(lambda: cluster.vm("db").node != "node2")
    await cluster.assert_runs_with("db", written[1])


@pytest.mark.virtual_time
async def test_paused_guest_resumes_after_a_cancelled_handover(
    replicated: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, is_sending = replicated, asyncio.Event()

    async def send_forever(*_: object) -> None:
        is_sending.set()
        await asyncio.Event().wait()

    async def guest_state() -> DomainState | None:
        observed = await cluster["node2"].backend.observe(cluster.vm("db").uuid)
        return observed.state if observed else None

    with monkeypatch.context() as patch:
        patch.setattr(Replicator, "send_last_changes", send_forever)
        set_uplink(cluster, "node2", is_up=False)
        await cluster.until(is_sending.is_set)
        assert await guest_state() is DomainState.PAUSED
        await cluster.run("vm update db --ha none")
        await cluster.until(lambda: not cluster.vm("db").handover and cluster.vm("db").settled)
    assert (cluster.vm("db").node, await guest_state()) == ("node2", DomainState.RUNNING)
