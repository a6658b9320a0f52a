"""A SAN as a shared pool: OCFS2 over iSCSI gives live migration, but no high availability."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blixard.model.ha import HaMode, HaState
from blixard.model.pool import PoolFencing
from blixard.model.vm import VmSpec, WaitCondition
from tests.system.lab import test_pools as pool_tests
from tests.system.lab.shared_storage.kernels import (
    SURVIVOR,
    TIMEOUT_SECONDS,
    VICTIM,
    KernelCluster,
    kernel_cluster,
    wait,
)
from tests.system.lab.shared_storage.ocfs2 import ClusterOverSsh, set_up_ocfs2

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

POOL = "nas"


@pytest.fixture(scope="module")
def lab() -> Iterator[KernelCluster]:
    with kernel_cluster(KernelCluster, "pytest-ocfs2", set_up_ocfs2) as running:
        for spec in pool_tests.POOLS:
            running.client.set_pool(spec)
        yield running


@pytest.fixture
def cluster(lab: KernelCluster) -> KernelCluster:
    lab.reset()
    return lab


def test_disks_move_and_migrate_while_the_guest_runs(cluster: KernelCluster) -> None:
    pool_tests.test_disks_move_and_migrate_while_the_guest_runs(ClusterOverSsh(cluster))


def test_snapshots_follow_a_migration(cluster: KernelCluster) -> None:
    pool_tests.test_snapshots_follow_a_migration(ClusterOverSsh(cluster), POOL)


def test_a_vm_is_not_armed_and_a_manual_failover_loses_no_write(cluster: KernelCluster) -> None:
    client, vm = cluster.client, cluster.start_guest(POOL)
    name = vm.spec.name
    client.update_vm(
        VmSpec(name=name, ha=HaMode.RESTART), update_mask=["ha"], allow_unprotected=True
    )
    assert {node.fencing for node in client.pool(POOL).nodes} == {PoolFencing.UNSAFE}
    status = cluster.ha_status(vm)
    assert (status.state, status.armed) == (HaState.UNPROTECTED, False)
    assert "ocfs2" in status.message

    # The reason for the verdict: the other host does not see the locks of the running QEMU.
    disk = cluster.run(SURVIVOR, f"find /mnt/shared -path '*/{vm.uuid}/*.qcow2'")
    assert "lock" in cluster.run(VICTIM, f"! qemu-img info {disk} 2>&1")
    assert "file format: qcow2" in cluster.run(SURVIVOR, f"qemu-img info {disk}")

    last = cluster.lines(vm, VICTIM)[-1]
    cluster.lab("kill", VICTIM)
    wait(lambda: client.recover_vm(name, host_is_off=True), "the failover is accepted")
    first, *_ = cluster.wait_writing(vm, SURVIVOR)
    assert first.counter >= last.counter

    cluster.repair()
    wait(lambda: not client.old_disks(), "the old node has cleaned up")
    client.stop_vm(name, force=True)
    client.wait_vm(name, [WaitCondition.STOPPED], timeout_seconds=TIMEOUT_SECONDS)
    assert "No errors" in cluster.run(VICTIM, f"qemu-img check --repair leaks {disk}")
