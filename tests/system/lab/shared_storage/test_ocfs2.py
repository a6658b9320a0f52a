"""A SAN as a shared pool: OCFS2 over iSCSI gives live migration, and failover with a BMC."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import pytest

from blixard.model.ha import HaMode, HaState, LeaseState
from blixard.model.pool import PoolFencing
from blixard.model.problem import ProblemKind
from blixard.model.replicated.bmc import BmcState
from blixard.model.vm import Vm, VmSpec, VmState, WaitCondition
from tests.support.clusters.redfish import PASSWORD, Fault, HostPower, RedfishEmulator
from tests.system.lab import test_pools as pool_tests
from tests.system.lab.moves.host import Host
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


@pytest.fixture
def bmc(cluster: KernelCluster) -> Iterator[RedfishEmulator]:
    """Give the victim a BMC that may cut its power. `cut` does not disconnect the BMC."""
    host, client = Host(cluster.lab, VICTIM), cluster.client
    power = HostPower(lambda: host.has_power, partial(cluster.lab, "kill", VICTIM))
    with RedfishEmulator(f"{host.address.rpartition('.')[0]}.1", {VICTIM: power}) as emulator:
        client.set_node_bmc(VICTIM, emulator.settings(VICTIM, power_off=True), password=PASSWORD)
        checked = client.check_node_bmc(VICTIM)
        assert checked.state is BmcState.VERIFIED, checked.message
        yield emulator
        client.delete_node_bmc(VICTIM)


def start_protected_guest(cluster: KernelCluster) -> Vm:
    vm = cluster.start_guest(POOL)
    cluster.client.update_vm(VmSpec(name=vm.spec.name, ha=HaMode.RESTART), update_mask=["ha"])
    wait(lambda: cluster.ha_status(vm), "protection", lambda ha: ha.state is HaState.PROTECTED)
    return vm


def check_failover(cluster: KernelCluster, vm: Vm, last_counter: int) -> None:
    """Check that the victim is off before the failover, and changes nothing when it returns."""
    client, name = cluster.client, vm.spec.name
    wait(lambda: client.vm(name).node == SURVIVOR, "the VM has a new node")
    assert not Host(cluster.lab, VICTIM).has_power
    first, *_ = cluster.wait_writing(vm, SURVIVOR)
    assert first.counter >= last_counter, "an acknowledged write is lost"

    # A running guest would overwrite a stale write within a second.
    client.pause_vm(name)
    wait(lambda: client.vm(name).status.state is VmState.PAUSED, "the pause")
    disk = cluster.run(SURVIVOR, f"find /mnt/shared -path '*/{vm.uuid}/*.qcow2'")
    checksum = f"set -o pipefail; dd if={disk} iflag=direct bs=1M status=none | sha256sum"
    before = cluster.run(SURVIVOR, checksum)
    cluster.repair()
    wait(lambda: not client.old_disks(), "the old node has cleaned up")
    assert not cluster.run(VICTIM, "sync; virsh list --uuid")
    assert cluster.run(SURVIVOR, checksum) == before, "a stale write has reached the disk"
    cluster.run(SURVIVOR, f"qemu-img check -U {disk}")


def test_disks_move_and_migrate_while_the_guest_runs(cluster: KernelCluster) -> None:
    pool_tests.test_disks_move_and_migrate_while_the_guest_runs(ClusterOverSsh(cluster))


def test_snapshots_follow_a_migration(cluster: KernelCluster) -> None:
    pool_tests.test_snapshots_follow_a_migration(ClusterOverSsh(cluster), POOL)


@pytest.mark.parametrize("fault", ["kill", "cut"])
def test_a_vm_fails_over_after_the_bmc_has_confirmed_the_power_off(
    cluster: KernelCluster, bmc: RedfishEmulator, fault: str
) -> None:
    vm = start_protected_guest(cluster)
    last = cluster.lines(vm, VICTIM)[-1]
    cluster.lab(fault, VICTIM)
    check_failover(cluster, vm, last.counter)
    assert bmc.power_commands == ([VICTIM] if fault == "cut" else [])


def test_a_vm_stays_down_while_the_bmc_is_unreachable(
    cluster: KernelCluster, bmc: RedfishEmulator
) -> None:
    client, vm = cluster.client, start_protected_guest(cluster)
    last = cluster.lines(vm, VICTIM)[-1]
    bmc.fault = Fault.SILENT
    cluster.lab("cut", VICTIM)

    # This message also means that the survivor could run the VM.
    wait(lambda: cluster.ha_status(vm), "the wait", lambda ha: "has not confirmed" in ha.message)
    wait(
        lambda: {node.name: node.lease for node in client.ha_status().nodes},
        "the victim's lease has expired",
        lambda leases: leases[VICTIM] is LeaseState.EXPIRED,
    )
    wait(
        lambda: [p.remedy for p in client.problems().problems if p.kind == ProblemKind.HA_VM_DOWN],
        "the problem has the manual command",
        lambda remedies: any(f"vm recover {vm.spec.name}' (add --host-is" in r for r in remedies),
    )
    assert client.vm(vm.spec.name).node == VICTIM
    assert not cluster.run(SURVIVOR, "virsh list --uuid")

    bmc.fault = Fault.NONE
    check_failover(cluster, vm, last.counter)


def test_without_a_bmc_only_a_manual_failover_happens(cluster: KernelCluster) -> None:
    client, vm = cluster.client, cluster.start_guest(POOL)
    name = vm.spec.name
    client.update_vm(
        VmSpec(name=name, ha=HaMode.RESTART), update_mask=["ha"], allow_unprotected=True
    )
    assert {node.fencing for node in client.pool(POOL).nodes} == {PoolFencing.UNSAFE}
    status = cluster.ha_status(vm)
    assert (status.state, status.armed) == (HaState.UNPROTECTED, False)
    assert "has no BMC" in status.message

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
