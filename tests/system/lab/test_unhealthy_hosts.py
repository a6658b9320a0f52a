"""High availability on hosts that stay up with a fault: real guests, and default timings."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from blixard.model.ha import HaState
from blixard.model.pool import PoolSpec
from blixard.model.standby import Protect
from blixard.model.vm import VmState
from tests.system.lab.ha.cluster import TIMEOUT_SECONDS, Guest, HaCluster, ha_cluster, wait_for
from tests.system.lab.moves.host import Host
from tests.system.lab.test_cluster import DATA, ON_A_SMALL_DISK
from tests.system.lab.test_pools import take_snapshot

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

MOUNT = "/mnt/pool"


@pytest.fixture(scope="module")
def lab() -> Iterator[HaCluster]:
    with ha_cluster("pytest-unhealthy") as running:
        yield running


@pytest.fixture
def cluster(lab: HaCluster) -> Iterator[HaCluster]:
    lab.reset()
    yield lab
    lab.check_record()
    lab.check_no_reset()
    lab.check_no_expiry()


def faults(cluster: HaCluster, name: str) -> tuple[str, ...]:
    return next(node.faults for node in cluster.client.nodes().nodes if node.name == name)


def mount_pool(host: Host) -> None:
    host.run("mount", "--bind", "--mkdir", "/mnt/shared", MOUNT)


@contextmanager
def hung_libvirtd(host: Host) -> Iterator[None]:
    send = ("systemctl", "kill", "--kill-whom=main", "libvirtd")
    host.run(*send, "--signal=STOP")
    try:
        yield
    finally:
        host.run(*send, "--signal=CONT")


def test_vm_leaves_a_lost_mount_and_then_a_hung_libvirtd(cluster: HaCluster) -> None:
    client, (*others, home) = cluster.client, cluster.hosts
    for host in cluster.hosts.values():
        mount_pool(host)
    client.set_pool(PoolSpec(name="nas", path=MOUNT, shared=True, plain_directory=True))
    wait_for(lambda: not any(n.problem for n in client.pool("nas").nodes), "the pool is usable")
    (guest,) = cluster.start_guests([home], pool="nas", protect=Protect())
    bystanders = cluster.start_guests([home], ha=False)

    cluster.hosts[home].run("umount", "--lazy", MOUNT)
    lost_at = time.time()
    wait_for(lambda: cluster.status(guest).state is HaState.FAILING_OVER, "the loss is noticed")
    hung = cluster.status(guest).target
    wait_for(lambda: cluster.audit("begin_handover"), "the handover begins", poll_seconds=0.2)
    with hung_libvirtd(cluster.hosts[hung]):
        hung_at = time.time()
        (first,) = cluster.wait_failover([guest])
        print(f"handover {hung_at - lost_at:.0f} s after the loss of the mount")
        print(f"boot on the next node {first.second - hung_at:.0f} s after libvirtd hung")
        assert {first.host, hung} == set(others)
        assert len(cluster.audit("recover_vm")) == 2
        assert faults(cluster, hung) == ("libvirtd does not respond",)
        assert not cluster.status(guest).armed, "no other node could run the VM"

    mount_pool(cluster.hosts[home])
    wait_for(
        lambda: not faults(cluster, hung) and not client.old_disks(), "all nodes have recovered"
    )
    cluster.wait_protected([guest])
    running = [name for name, host in cluster.hosts.items() if host.find("qemu-system", guest.uuid)]
    assert running == [first.host]
    counters = [line.counter for line in cluster.lines(guest)]
    assert counters == sorted(counters), "an acknowledged write was lost"
    cluster.check_kept_memory(bystanders)


def fill_data_disk(cluster: HaCluster, guest: Guest, snapshot: str) -> None:
    """Fill the disk right after a snapshot, so that the guest's next writes need new space."""
    client = cluster.client
    cluster.wait_protected([guest])
    client.pause_vm(guest.name)
    wait_for(lambda: client.vm(guest.name).status.state is VmState.PAUSED, "the guest is paused")
    take_snapshot(cluster, guest, snapshot)
    cluster.hosts[guest.node].run("dd", "if=/dev/zero", f"of={DATA}/filler", "bs=64k", check=False)
    client.resume_vm(guest.name)
    wait_for(lambda: "no space left" in cluster.status(guest).message, "the guest is down")
    assert cluster.status(guest).state is HaState.FAILING_OVER, cluster.status(guest)
    wait_for(lambda: faults(cluster, guest.node) == ("the data disk is full",), "it is unhealthy")


def test_guest_on_a_full_data_disk_resumes_or_fails_over(cluster: HaCluster) -> None:
    *_, host = cluster.hosts.values()
    host.run("sh", "-c", ON_A_SMALL_DISK.replace("100m", "512m"), seconds=TIMEOUT_SECONDS)
    cluster.reset()
    (guest,) = cluster.create_guests(
        [host.name], protect=Protect(copies=1, every_seconds=10), max_loss_seconds=150
    )
    fill_data_disk(cluster, guest, "first")
    process = host.find("qemu-system", guest.uuid)
    host.run("rm", f"{DATA}/filler")
    cluster.wait_protected([guest])
    assert host.find("qemu-system", guest.uuid) == process, "the guest has kept its memory"

    fill_data_disk(cluster, guest, "second")
    down_at = time.time()
    # The record has no lines from the first host, whose console log is on the small disk.
    first, *_ = wait_for(lambda: cluster.lines(guest), "the guest boots on another host")
    print(f"boot {first.second - down_at:.0f} s after the report of the disk error")
    assert first.host != host.name
    assert not host.find("qemu-system", guest.uuid)
    host.run("rm", f"{DATA}/filler")
    cluster.wait_old_disks([guest])
