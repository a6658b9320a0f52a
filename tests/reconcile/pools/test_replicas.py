"""Replicas in local pools, on in-process hosts."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.host.layout import root_of
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import PurgeDeletedVm, SetVmRetention
from blixard.model.replicated.pools import DropPool, PutPool
from blixard.model.standby import Protect
from blixard.model.vm_recovery import RecoverVm
from blixard.scheduler.replication.failover import plan_failover
from tests.reconcile.pools.test_hosts import fail_over, hosts, request_pool, root_file, wait_moved
from tests.support.clusters.in_process_hosts import Hosts

__all__ = ["hosts"]


async def replicated_vm(hosts: Hosts, tmp_path: Path) -> tuple[str, str]:
    """Create a VM in the pool `fast`. Return its UUID and the node of its complete replica."""
    (tmp_path / "tiny").write_bytes(bytes(512))
    uuid = (await hosts.vm(pool="fast", protect=Protect(copies=1, every_seconds=1))).uuid
    await hosts.until(lambda: hosts.state.vms[uuid].has_copy)
    return uuid, hosts.state.vms[uuid].kept_standbys[0].node


def limit_pool(hosts: Hosts, *nodes: str) -> PutPool:
    pool = hosts.state.pools["fast"]
    return PutPool(spec=replace(pool.spec, nodes=nodes), id=pool.id, expect_revision=pool.revision)


async def test_a_failover_renames_the_replica_within_the_pool(hosts: Hosts, tmp_path: Path) -> None:
    uuid, node = await replicated_vm(hosts, tmp_path)
    (replica,) = tmp_path.rglob("disk-*.qcow2")
    assert replica.is_relative_to(tmp_path / "fast")
    await hosts["n1"].stop()
    await fail_over(hosts, uuid, node)
    vm = hosts.state.vms[uuid]
    assert (vm.spec.pool, vm.location.pool, vm.location.turn) == ("fast", "fast", 1)
    assert root_file(hosts, uuid).exists()


async def test_a_vm_migrates_onto_its_replica_and_back(hosts: Hosts, tmp_path: Path) -> None:
    uuid, node = await replicated_vm(hosts, tmp_path)
    for source, target in (("n1", node), (node, "n1")):
        operation = await hosts.wait_finished(hosts.migrate("web1", target))
        assert operation.replica
        assert operation.replica.since, operation.replica.reason
        (replica,) = hosts.state.vms[uuid].kept_standbys
        assert (replica.node, replica.pool, replica.is_whole) == (source, "fast", True)
        (file,) = tmp_path.rglob("disk-*.qcow2")
        assert file.is_relative_to(root_of(hosts.state.pools["fast"], source))


@pytest.mark.parametrize(
    ("nodes", "pool"), [(("n1",), ""), (("n1", "n2"), "fast"), (("n1", "n3"), "fast")]
)
async def test_a_node_with_the_pool_is_preferred(
    hosts: Hosts, tmp_path: Path, nodes: tuple[str, ...], pool: str
) -> None:
    hosts.commit(limit_pool(hosts, *nodes))
    uuid, node = await replicated_vm(hosts, tmp_path)
    await hosts["n1"].stop()
    await fail_over(hosts, uuid, node)
    assert hosts.state.vms[uuid].spec.pool == hosts.state.vms[uuid].location.pool == pool


async def test_a_replica_stays_in_its_pool_when_the_vm_moves(hosts: Hosts, tmp_path: Path) -> None:
    uuid, node = await replicated_vm(hosts, tmp_path)
    request_pool(hosts, uuid, "")
    await wait_moved(hosts, uuid, "")
    for command in (DropPool(name="fast"), limit_pool(hosts, "n1")):
        assert "holds the replica" in hosts.log.propose(command, "n1").message
    await hosts["n1"].stop()
    await fail_over(hosts, uuid, node)
    await wait_moved(hosts, uuid, "")


async def test_a_replica_in_a_lost_pool_is_not_used_and_is_replaced(
    hosts: Hosts, tmp_path: Path
) -> None:
    uuid, node = await replicated_vm(hosts, tmp_path)
    await hosts["n1"].stop()
    shutil.move(root_of(hosts.state.pools["fast"], node), tmp_path / "lost")
    await hosts.until(lambda: bool(hosts.state.pools["fast"].reports[node].problem))
    with pytest.raises(BlixardError, match="pool fast is not available"):
        plan_failover(hosts.state, hosts.state.vms[uuid], node=node, host_is_off=True, force=True)

    hosts.commit(limit_pool(hosts, "n1"))
    assert not hosts.state.vms[uuid].has_copy
    await hosts["n1"].start()
    await hosts.until(lambda: hosts.state.vms[uuid].has_copy)
    assert list(hosts[node].layout.replicas.glob("*/disk-*"))


@pytest.mark.parametrize("purges", [False, True])
async def test_a_deletion_with_retention_waits_for_the_promotion(
    hosts: Hosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, purges: bool
) -> None:
    async def fail(*args: object, **kwargs: object) -> None:
        raise BlixardError(Code.UNAVAILABLE, "the pool does not respond")

    def is_waiting_or_gone() -> bool:
        vm = hosts.state.vms.get(uuid)
        return vm is None or "blixard vm purge" in vm.report.message

    uuid, node = await replicated_vm(hosts, tmp_path)
    await hosts["n1"].stop()
    hosts.commit(SetVmRetention(seconds=3600))
    hosts.commit(c.NoteSilence(node="n1", silent=True), node)
    with monkeypatch.context() as patch:
        patch.setattr("blixard.replication.store.ReplicaStore.promote", fail)
        revision = hosts.state.vms[uuid].revision
        hosts.commit(RecoverVm(uuid=uuid, expect_revision=revision, node=node, host_is_off=True))
        disk = root_file(hosts, uuid)
        hosts.commit(c.DeleteVm(uuid=uuid, stop_force=True, stop_timeout_seconds=0))
        await hosts.until(is_waiting_or_gone)
        if purges:
            hosts.commit(PurgeDeletedVm(uuid=uuid, expect_revision=hosts.state.vms[uuid].revision))
            await hosts.until(lambda: uuid not in hosts.state.vms)
    await hosts.until(lambda: uuid not in hosts.state.vms)
    assert (uuid in hosts.state.deleted_vms) == disk.exists() == (not purges)
