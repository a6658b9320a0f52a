"""Failover on real NFS: either a VM is not armed, or no write of its old host reaches its disk.

The guest overwrites a counter on its disk once a second, so a host that is cut off always has a
pending write. The two tests named `test_control_...` show that such a stale write is detected.
"""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from blixard.model.ha import HaMode, HaState
from blixard.model.pool import PoolFencing
from blixard.model.vm import Vm, VmSpec, VmState
from tests.system.lab.ha.guest import DAY_SECONDS, Line
from tests.system.lab.shared_storage.kernels import SERVER, SURVIVOR, VICTIM, wait
from tests.system.lab.shared_storage.nfs import EXPORT, NfsCluster, nfs_cluster

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

UNSAFE_POOLS = ("nfs3", "nolock")


@pytest.fixture(scope="module")
def lab() -> Iterator[NfsCluster]:
    with nfs_cluster("pytest-nfs") as running:
        yield running


@pytest.fixture
def cluster(lab: NfsCluster) -> NfsCluster:
    lab.reset()
    return lab


def start_ha_guest(cluster: NfsCluster, pool: str) -> Vm:
    vm = cluster.start_guest(pool)
    cluster.client.update_vm(
        VmSpec(name=vm.spec.name, ha=HaMode.RESTART), update_mask=["ha"], allow_unprotected=True
    )
    return vm


def start_protected_guest(cluster: NfsCluster) -> Vm:
    vm = start_ha_guest(cluster, "nfs4")
    wait(lambda: cluster.ha_status(vm), "protection", lambda ha: ha.state is HaState.PROTECTED)
    return vm


def start_unprotected_guest(cluster: NfsCluster, pool: str) -> Vm:
    vm = start_ha_guest(cluster, pool)
    assert {node.fencing for node in cluster.client.pool(pool).nodes} == {PoolFencing.UNSAFE}
    status = cluster.ha_status(vm)
    assert (status.state, status.armed) == (HaState.UNPROTECTED, False)
    assert "NFS 3" in status.message and "vers=4.2" in status.message
    return vm


def pause_after_takeover(cluster: NfsCluster, vm: Vm) -> Line:
    """Let the guest write on the survivor, pause it, and return its first line there.

    A running guest would overwrite a stale write within a second. A paused guest keeps its locks.
    """
    first, *_ = cluster.wait_writing(vm, SURVIVOR)
    cluster.client.pause_vm(vm.spec.name)
    wait(lambda: cluster.client.vm(vm.spec.name).status.state is VmState.PAUSED, "the pause")
    return first


def seconds_until(line: Line, since: float) -> float:
    """Return the time from `since` to a line, which is negative if the line is older."""
    return (line.second_of_day - since + DAY_SECONDS / 2) % DAY_SECONDS - DAY_SECONDS / 2


def check_disk_after_return(cluster: NfsCluster, vm: Vm) -> None:
    disk = cluster.disk_on_server(vm)
    assert not cluster.receives_stale_write(disk)
    cluster.run(SURVIVOR, f"qemu-img check -U {disk.replace(EXPORT, '/mnt')}")


@pytest.mark.parametrize("fault", ["kill", "cut"])
def test_only_the_guest_on_nfs4_fails_over(cluster: NfsCluster, fault: str) -> None:
    unprotected = [start_unprotected_guest(cluster, pool) for pool in UNSAFE_POOLS]
    vm = start_protected_guest(cluster)
    assert "io='native'" in cluster.run(VICTIM, f"virsh dumpxml {vm.uuid}")
    last, failed_at = cluster.lines(vm, VICTIM)[-1], time.time()
    cluster.lab(fault, VICTIM)

    wait(lambda: cluster.client.vm(vm.spec.name).node == SURVIVOR, "the VM has a new node")
    reassigned_at = time.time()
    first = pause_after_takeover(cluster, vm)
    resets = [at for at in cluster.resets(VICTIM) if at > failed_at]
    print(
        f"{fault}: resets after {[round(at - failed_at) for at in resets]} s, new node after "
        f"{reassigned_at - failed_at:.0f} s, guest after {seconds_until(first, failed_at):.0f} s"
    )
    assert first.counter >= last.counter, "an acknowledged write is lost"
    if fault == "cut":
        # The killed QEMU cannot exit while its write is pending, so only the reset fences it.
        assert len(resets) == 1 and seconds_until(first, resets[0]) > 0
    assert {cluster.client.vm(other.spec.name).node for other in unprotected} == {VICTIM}
    for other in unprotected:
        cluster.client.stop_vm(other.spec.name, force=True)
    check_disk_after_return(cluster, vm)
    assert not cluster.resets(SURVIVOR)


def test_a_host_that_loses_only_its_storage_gives_up_its_guest(cluster: NfsCluster) -> None:
    vm = start_protected_guest(cluster)
    last, failed_at = cluster.lines(vm, VICTIM)[-1], time.time()
    cluster.lab("cut", VICTIM, SERVER)

    first = pause_after_takeover(cluster, vm)
    resets = [round(at - failed_at) for at in cluster.resets(VICTIM) if at > failed_at]
    print(f"resets after {resets} s, guest after {seconds_until(first, failed_at):.0f} s")
    assert first.counter >= last.counter, "an acknowledged write is lost"
    check_disk_after_return(cluster, vm)


def test_guests_that_have_lost_their_locks_run_again_after_a_restart(cluster: NfsCluster) -> None:
    plain, protected = cluster.start_guest("nfs4"), start_protected_guest(cluster)

    def domain_id(vm: Vm) -> str:
        return cluster.run(VICTIM, f"virsh domid {vm.uuid}")

    old_ids = {vm.uuid: domain_id(vm) for vm in (plain, protected)}
    # The server can still list a client from an earlier cut, and expiring that client hangs.
    clients = f"$(grep -lz 'status: confirmed.*name:.*{VICTIM}' /proc/fs/nfsd/clients/*/info)"
    cluster.run(SERVER, f"for info in {clients}; do echo expire >${{info%info}}ctl; done")

    def wait_restarted(vm: Vm) -> None:
        wait(lambda: domain_id(vm) not in {"-", old_ids[vm.uuid]}, "a new QEMU process")
        counter = cluster.wait_writing(vm, VICTIM)[-1].counter
        wait(lambda: cluster.lines(vm, VICTIM)[-1].counter > counter + 1, "new writes")

    wait_restarted(protected)
    wait(lambda: "vm restart" in cluster.client.vm(plain.spec.name).status.message, "the remedy")
    assert domain_id(plain) == old_ids[plain.uuid]
    cluster.client.restart_vm(plain.spec.name, force=True)
    wait_restarted(plain)


def test_control_a_false_confirmation_lets_a_stale_write_land(cluster: NfsCluster) -> None:
    vm = start_unprotected_guest(cluster, "nolock")
    cluster.lab("cut", VICTIM)
    wait(lambda: cluster.client.recover_vm(vm.spec.name, host_is_off=True), "the manual failover")
    pause_after_takeover(cluster, vm)
    assert cluster.receives_stale_write(cluster.disk_on_server(vm))


def test_control_locks_alone_do_not_stop_a_stale_write_on_nfs4(cluster: NfsCluster) -> None:
    """The writer lacks both of Blixard's defences: native AIO, and the reset of its host."""
    disk, commands = "/mnt/nfs4/control.qcow2", "/run/control"
    qemu_io = f"qemu-io --format=qcow2 --cache=none --aio=threads {disk}"
    pid = cluster.run(
        VICTIM,
        f"""qemu-img create -q -f qcow2 {disk} 1M; rm -f {commands}; mkfifo {commands}
        {qemu_io} <>{commands} >{commands}.log 2>&1 & echo $!
        echo 'write -f -P 1 0 64k' >{commands}""",
    )
    wait(lambda: "wrote" in cluster.run(VICTIM, f"cat {commands}.log"), "the first write")
    cluster.lab("cut", VICTIM)
    cluster.run(VICTIM, f"echo 'write -P 2 0 64k' >{commands}")
    wait(lambda: ") D " in cluster.run(VICTIM, f"cat /proc/{pid}/task/*/stat"), "a pending write")
    cluster.run(VICTIM, f"kill -KILL {pid}")

    overwrite = f"{qemu_io} -c 'write -P 3 0 64k' || true"
    wait(lambda: "wrote" in cluster.run(SURVIVOR, overwrite), "the server has revoked the lock")
    assert cluster.receives_stale_write(disk.replace("/mnt", EXPORT))
    cluster.run(SURVIVOR, f"{qemu_io} -c 'read -P 2 0 64k'")
