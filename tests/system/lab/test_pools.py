"""Storage pools with real guests: live migration, moves of disks, and a host that loses power.

The guest commits a counter to its disk once a second, and prints the counter before each write. A
printed number therefore acknowledges the write before it.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

import pytest

from blixard.model.ha import HaMode
from blixard.model.operation import OperationState
from blixard.model.pool import PoolSpec
from blixard.model.vm import DiskSpec, SnapshotState, VmSpec, VmState, WaitCondition
from tests.system.lab.ha.cluster import STORE, Guest, HaCluster, ha_cluster, wait_for
from tests.system.lab.ha.cluster import TIMEOUT_SECONDS as TIMEOUT

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

POOLS = (
    PoolSpec(name="nas", path="/mnt/shared", shared=True, plain_directory=True),
    PoolSpec(name="fast", path="/srv", plain_directory=True),
)


@pytest.fixture(scope="module")
def lab() -> Iterator[HaCluster]:
    with ha_cluster("pytest-pools") as running:
        for spec in POOLS:
            running.client.set_pool(spec)
        wait_for(
            lambda: not any(n.problem for pool in running.client.pools() for n in pool.nodes),
            "all nodes can use the pools",
            60,
        )
        yield running


@pytest.fixture
def cluster(lab: HaCluster) -> HaCluster:
    lab.reset()
    return lab


def migrate(cluster: HaCluster, guest: Guest, node: str, *, live: bool = True) -> None:
    # The call fails until the target has reported the cleanup of an earlier migration.
    operation = wait_for(lambda: cluster.client.migrate_vm(guest.name, node, live=live), "ok", 30)
    *_, operation = cluster.client.follow_operation(operation.id)
    assert operation.state is OperationState.COMPLETED, operation.message
    directory = cluster.hosts[operation.source].path(f"/var/lib/blixard/vms/{guest.uuid}")
    wait_for(lambda: not directory.exists(), "the source has cleaned up", 60)


def move(cluster: HaCluster, guest: Guest, pool: str, volume: str = "") -> None:
    client = cluster.client
    if volume:
        client.apply_volume(volume, pool=pool or "default")
    else:
        client.update_vm(VmSpec(name=guest.name, pool=pool), update_mask=["pool"])

    def has_moved() -> bool:
        status = client.vm(guest.name).status
        assert "failed to move" not in status.message, status.message
        return (client.volume(volume).current_pool if volume else status.pool) == pool

    wait_for(has_moved, f"the disk is in pool {pool!r}", 60, poll_seconds=0.2)
    cluster.wait_counting([guest])


def disks(cluster: HaCluster, node: str, *directories: str) -> list[str]:
    return cluster.hosts[node].run("find", *directories, "-name", "*.qcow2").split()


def assert_no_write_is_lost(cluster: HaCluster, guest: Guest) -> None:
    for before, after in pairwise(cluster.lines(guest)):
        assert after.counter >= before.counter, f"{before} was followed by {after}"


def power_cycle(cluster: HaCluster, guest: Guest) -> None:
    cluster.client.stop_vm(guest.name, force=True)
    cluster.client.wait_vm(guest.name, [WaitCondition.STOPPED], timeout_seconds=TIMEOUT)
    cluster.client.start_vm(guest.name)
    cluster.wait_counting([guest])


def take_snapshot(cluster: HaCluster, guest: Guest, name: str) -> None:
    cluster.client.create_snapshot(guest.name, name)
    wait_for(
        lambda: cluster.client.vm(guest.name).snapshots[-1].state is SnapshotState.READY,
        "the snapshot is ready",
        60,
    )


def test_disks_move_and_migrate_while_the_guest_runs(cluster: HaCluster) -> None:
    first, second, _ = cluster.hosts
    volumes = (
        DiskSpec(volume="data", size_mib=8),
        DiskSpec(volume="ro", size_mib=8, read_only=True),
    )
    (guest,) = cluster.start_guests([first], ha=False, pool="fast", disks=volumes)
    assert len(disks(cluster, first, "/srv")) == 3
    migrate(cluster, guest, second)
    wait_for(lambda: not disks(cluster, first, "/srv"), "the old disks are deleted", 60)

    move(cluster, guest, "nas")
    migrate(cluster, guest, first)  # copies only the volumes
    move(cluster, guest, "nas", "data")
    move(cluster, guest, "", "ro")
    move(cluster, guest, "nas", "ro")
    wait_for(lambda: not disks(cluster, first, "/srv"), "the old files are deleted", 60)
    migrate(cluster, guest, second)
    assert len(disks(cluster, first, "/mnt/shared")) == 3
    cluster.check_kept_memory([guest])

    cluster.client.init_vm_backup_store(STORE, node=second)
    cluster.client.backup_vm(guest.name)
    cluster.client.clone_vm(guest.name, VmSpec(name="copy"))
    cluster.client.wait_vm("copy", [WaitCondition.DEFINED], timeout_seconds=60)
    assert len(disks(cluster, first, "/mnt/shared")) == 6
    power_cycle(cluster, guest)
    assert_no_write_is_lost(cluster, guest)


@pytest.mark.parametrize("pool", ["nas", "fast"])
def test_snapshots_follow_a_migration(cluster: HaCluster, pool: str) -> None:
    first, second, _ = cluster.hosts
    volume = DiskSpec(volume=f"of-{pool}", size_mib=8)
    (guest,) = cluster.start_guests([first], ha=False, pool=pool, disks=(volume,))
    take_snapshot(cluster, guest, "early")
    migrate(cluster, guest, second)
    cluster.client.stop_vm(guest.name, force=True)
    cluster.client.wait_vm(guest.name, [WaitCondition.STOPPED], timeout_seconds=TIMEOUT)
    migrate(cluster, guest, first, live=False)
    revert(cluster, guest, "early")


def revert(cluster: HaCluster, guest: Guest, name: str) -> None:
    cluster.client.revert_vm(guest.name, name)
    wait_for(lambda: not cluster.client.vm(guest.name).reverting_to, "the revert has ended", 60)
    vm = cluster.client.vm(guest.name)
    assert (vm.status.state, vm.snapshots[0].message) == (VmState.RUNNING, "")


def test_power_loss_loses_no_acknowledged_write(cluster: HaCluster) -> None:
    *_, victim = cluster.hosts
    (guest,) = cluster.start_guests([victim], ha=False, pool="nas")
    cluster.client.update_vm(VmSpec(name=guest.name, ha=HaMode.RESTART), update_mask=["ha"])
    guest = Guest(guest.name, guest.uuid, victim, has_ha=True)
    take_snapshot(cluster, guest, "early")
    cluster.wait_protected([guest])
    wait_for(lambda: cluster.lines(guest)[-1].counter > 10, "the guest has written", 60)

    cluster.lab("kill", victim)
    (first,) = cluster.wait_failover([guest])
    assert first.counter > 10
    assert_no_write_is_lost(cluster, guest)

    cluster.repair()
    wait_for(lambda: not cluster.client.old_disks(), "the old node has cleaned up")
    assert guest.name not in cluster.hosts[victim].run("virsh", "list", "--all")
    power_cycle(cluster, guest)
    assert_no_write_is_lost(cluster, guest)
    cluster.check_record()
    revert(cluster, guest, "early")
