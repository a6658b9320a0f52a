"""The loops that start before the catch-up do not act on an outdated record."""

from __future__ import annotations

import asyncio

import pytest

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.fake.domains import NO_SPACE_REASON
from blixard.model.replicated.members import MemberRole
from blixard.reconcile.backup.create import VmMigratedError
from blixard.reconcile.backup.operation_loop import run_backup
from blixard.reconcile.recovery.catch_up_loop import CatchUpLoop
from tests.daemon.recovery.test_interrupted_work import stall
from tests.support.clusters.operated import OperatedCluster
from tests.support.clusters.state_restore import RaftRestore
from tests.support.simulation.cluster import SimulatedCluster

pytestmark = pytest.mark.virtual_time  # Only simulated hosts have a guard that freezes guests.

LEASE_SECONDS = 30


@pytest.fixture
def cluster(cluster: OperatedCluster) -> SimulatedCluster:
    assert isinstance(cluster, SimulatedCluster)
    return cluster


async def add_armed_vm(cluster: SimulatedCluster, node: str) -> list[str]:
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    await cluster.until(lambda: len(cluster.state.leases) == 3)
    data = await cluster.add_vm("db", "--copies 2 --ha restart", node=node)
    await cluster.until(lambda: cluster.vm("db").is_armed)
    return data


def delay_scans(patch: pytest.MonkeyPatch) -> asyncio.Event:
    """Let no node compare its data with the state until the event is set."""
    may_scan, scan = asyncio.Event(), CatchUpLoop._scan_node

    async def scan_later(loop: CatchUpLoop) -> None:
        await may_scan.wait()
        await scan(loop)

    patch.setattr(CatchUpLoop, "_scan_node", scan_later)
    return may_scan


@pytest.mark.parametrize("is_frozen", [False, True])
async def test_armed_guest_that_has_moved_since_the_backup_survives(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, is_frozen: bool
) -> None:
    data = await add_armed_vm(cluster, "node2")
    await (restore := RaftRestore(cluster)).save()
    await cluster.run("vm migrate db --to node1")
    await cluster.until(lambda: cluster.vm("db").is_armed)
    domains, uuid = cluster["node1"].domains, cluster.vm("db").uuid
    boots, may_scan = domains.records[uuid].boots, delay_scans(monkeypatch)
    for host in cluster.hosts.values():
        host.kill()
    await cluster.until(lambda: (uuid in domains.frozen) == is_frozen)

    restore._replace_logs()
    await cluster["node1"].start()
    await cluster["node1"].restart()  # A daemon that stops releases its lease.
    await asyncio.sleep(2 * LEASE_SECONDS)
    assert uuid in domains.active() and (uuid in domains.frozen) == is_frozen

    may_scan.set()
    await restore.bring_back("node2", "node3")
    await cluster.assert_runs_with("db", data)
    assert domains.is_executing(uuid) and domains.records[uuid].boots == boots


async def test_frozen_guest_whose_vm_has_failed_over_is_never_thawed(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await add_armed_vm(cluster, "node2")
    domains, uuid = cluster["node2"].domains, cluster.vm("db").uuid
    cluster["node2"].kill()
    await cluster.until(lambda: cluster.vm("db").node != "node2" and cluster.vm("db").settled)
    await (restore := RaftRestore(cluster)).save()
    await restore.restore("node3")

    may_scan = delay_scans(monkeypatch)
    await restore._rejoin("node2")
    await asyncio.sleep(LEASE_SECONDS)
    assert uuid in domains.frozen
    may_scan.set()
    await cluster.until(lambda: uuid not in domains.active())
    await cluster.until(lambda: not any(old.awaited for old in cluster.state.old_disks.values()))
    assert [bool(old.split_brain_at_ms) for old in cluster.state.old_disks.values()] == [False]


async def test_guest_that_has_returned_since_its_handover_survives(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await add_armed_vm(cluster, "node1")
    with monkeypatch.context() as patch:
        stall(patch, "ha.lease_loop.LeaseLoop.end_lost_guest")
        cluster.storage.full.append("node1")
        cluster["node1"].domains.set_state(
            cluster.vm("db").uuid, DomainState.PAUSED, NO_SPACE_REASON
        )
        await cluster.until(lambda: cluster.vm("db").node != "node1")
        cluster.storage.full.clear()
        assert [old.handed_over for old in cluster.state.old_disks.values()] == [True]
        await (restore := RaftRestore(cluster)).save()
        cluster["node1"].kill()
    await cluster.bring_back("node1")
    await cluster.until(lambda: not any(old.awaited for old in cluster.state.old_disks.values()))
    await cluster.run("vm migrate db --to node1")

    may_scan = delay_scans(monkeypatch)
    asyncio.get_running_loop().call_later(LEASE_SECONDS, may_scan.set)
    await restore.restore()
    assert cluster["node1"].domains.is_executing(cluster.vm("db").uuid)


async def test_backup_that_followed_a_migration_is_not_resumed(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("db", node="node2")
    is_resumed = stall(monkeypatch, "backup.operation_loop.run_backup")

    async def meet_migration(*arguments: object, **options: object) -> None:
        await cluster.until(lambda: cluster.vm("db").node == "node1")
        raise VmMigratedError(cluster.vm("db"))

    monkeypatch.setattr(f"{run_backup.__module__}.take_backup", meet_migration)
    await cluster.run("vm backup create db --detach")
    await cluster.run("vm migrate db --to node1")
    await cluster.until(is_resumed.is_set)
    await (restore := RaftRestore(cluster)).save()
    is_resumed.clear()
    await restore.restore()
    assert not is_resumed.is_set()
    await cluster.until(lambda: all(run.ended for run in cluster.state.backup_operations.values()))


async def test_disks_that_the_catch_up_will_record_are_not_unused(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await (restore := RaftRestore(cluster)).save()
    await cluster.add_vm("db")
    await cluster["node1"].stop()
    delay_scans(monkeypatch)
    restore._replace_logs()
    await cluster["node1"].start()
    reply = await cluster.client.unused_data()
    assert not reply.entries and "comparing its data" in reply.warnings[0]
