"""Storage pools with real guests: live migration, moves of disks, and a host that loses power.

The guest commits a counter to its disk once a second, and prints the counter before each write. A
printed number therefore acknowledges the write before it.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import pairwise

import pytest
from msgspec.structs import replace

from blixard.model.ha import HaMode
from blixard.model.operation import ENDED, OperationState
from blixard.model.pool import PoolSpec
from blixard.model.vm import DiskSpec, Power, SnapshotState, VmSpec, VmState, WaitCondition
from tests.hypervisor.agent_guests import IMAGE
from tests.system.lab import uefi_guest
from tests.system.lab.ha.cluster import STORE, Guest, HaCluster, ha_cluster, wait_for
from tests.system.lab.ha.cluster import TIMEOUT_SECONDS as TIMEOUT
from tests.system.lab.moves.breakpoints import HeldMigration
from tests.system.lab.moves.matrix import Phase
from tests.system.lab.shared_storage.cephfs import FILE_SYSTEMS, shared_file_system

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

POOLS = (
    PoolSpec(name="nas", path="/mnt/shared", shared=True, plain_directory=True),
    PoolSpec(name="fast", path="/srv", plain_directory=True),
)


@pytest.fixture(scope="module", params=FILE_SYSTEMS)
def lab(request: pytest.FixtureRequest) -> Iterator[HaCluster]:
    with ha_cluster("pytest-pools") as running, shared_file_system(running, request.param):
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
    list_vms = partial(cluster.hosts[operation.source].run, "ls", "/var/lib/blixard/vms")
    wait_for(lambda: guest.uuid not in list_vms(), "the source has cleaned up", 60)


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
    # A clone does not inherit this setting, which hosts without the loopback filter need.
    is_allowed = cluster.client.vm(guest.name).spec.allow_host_loopback
    cluster.client.clone_vm(guest.name, VmSpec(name="copy", allow_host_loopback=is_allowed))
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


def start_ha_guest(cluster: HaCluster, node: str) -> Guest:
    """Start a guest on the shared pool that has high availability, and no replica."""
    (guest,) = cluster.start_guests([node], ha=False, pool="nas")
    cluster.client.update_vm(VmSpec(name=guest.name, ha=HaMode.RESTART), update_mask=["ha"])
    return Guest(guest.name, guest.uuid, node, has_ha=True)


def test_power_loss_loses_no_acknowledged_write(cluster: HaCluster) -> None:
    *_, victim = cluster.hosts
    guest = start_ha_guest(cluster, victim)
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


@pytest.mark.parametrize(
    ("victim", "phase"),
    [
        ("source", Phase.TRANSFERRING),
        ("source", Phase.SWITCHING),
        ("source", Phase.ANSWER),
        ("target", Phase.SWITCHING),
        ("target", Phase.COMPLETING),
    ],
)
def test_a_guest_survives_a_power_loss_during_its_migration(
    cluster: HaCluster, victim: str, phase: Phase
) -> None:
    source, target, cluster.observer = cluster.hosts
    cluster.make_leader(cluster.observer)
    guest = start_ha_guest(cluster, source)
    cluster.wait_protected([guest])
    hosts = cluster.hosts
    held = HeldMigration(cluster.env, cluster.client.vm(guest.name), hosts[source], hosts[target])
    try:
        held.begin(phase)
        cluster.lab("kill", source if victim == "source" else target)
    finally:
        held.release()

    if phase is Phase.COMPLETING:
        # The target has the run permit, but has not armed the VM, so no lease proves it stopped.
        recover = partial(cluster.client.recover_vm, guest.name, host_is_off=True)
        wait_for(recover, "an operator can confirm that the target is off", 150)
    wait_for(
        lambda: cluster.client.operation(held.operation).state in ENDED, "the migration ends", 150
    )
    cluster.wait_counting([guest])
    assert_no_write_is_lost(cluster, guest)

    cluster.repair()
    wait_for(lambda: not cluster.client.old_disks(), "the old node has cleaned up")
    cluster.wait_protected([guest])
    power_cycle(cluster, guest)
    assert_no_write_is_lost(cluster, guest)
    cluster.check_record()


def test_uefi_variables_and_tpm_state_survive_a_power_loss(cluster: HaCluster) -> None:
    *_, victim = cluster.hosts
    client, guest, name = (
        cluster.client,
        uefi_guest.UefiGuest(cluster.env, cluster.observer),
        uefi_guest.NAME,
    )
    client.upload_image(IMAGE, "tiny", "1")
    spec = replace(uefi_guest.SPEC, pool="nas", ha=HaMode.RESTART)
    vm = client.create_vm(spec, power=Power.RUNNING, on_node=victim)
    guest.store("original")
    guest.snapshot("early")
    guest.store("modified")
    copies = cluster.hosts[victim].path("/mnt/shared")
    wait_for(
        lambda: any(b"modified" in copy.read_bytes() for copy in copies.rglob("boot-*.state")),
        "the TPM state is in the pool",
        60,
    )
    cluster.wait_protected([Guest(name, vm.uuid, victim, has_ha=True)])

    cluster.lab("kill", victim)
    wait_for(lambda: client.vm(name).node != victim, "the VM has failed over")
    guest.check("modified", memory=False)
    guest.revert("early")
    guest.check("original")
