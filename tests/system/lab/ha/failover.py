"""The cases in which a host fails, and its VMs must start elsewhere or say why they do not."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from blixard.model.ha import HaState, LeaseState
from blixard.model.placement import PlacementRules
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.system.lab.drains.nodes import capacity_for
from tests.system.lab.ha.cluster import (
    DAEMON,
    EXPIRY_SECONDS,
    GUARD,
    LIBVIRTD,
    TIMEOUT_SECONDS,
    Guest,
    HaCluster,
    set_unit_options,
    wait_for,
)
from tests.system.lab.ha.options import Options
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.moves.host import Host

OBSERVER, VICTIM, THIRD = NAMES
SLOW_LINK, SLOW_DISK_BYTES = "10mbit", 5 << 20
RESEND_MIB = 24
_DATA = f"-P 7 4M {RESEND_MIB}M"  # for qemu-io: a pattern, its offset and its length


def daemon_hangs(cluster: HaCluster, options: Options) -> str:
    """A daemon is suspended, then libvirtd too, and both continue long after the failover."""
    host = cluster.hosts[VICTIM]
    plain = cluster.create_guests([VICTIM], ha=False)
    (guest,) = cluster.start_guests([VICTIM])
    host.suspend(DAEMON)
    time.sleep(10)
    host.suspend(LIBVIRTD)
    (first,) = cluster.wait_failover([guest])
    time.sleep(10)
    host.resume(LIBVIRTD)
    time.sleep(5)
    host.resume(DAEMON)
    cluster.wait_old_disks([guest])
    cluster.wait_protected([guest])
    cluster.check_undisturbed(plain)
    last = max(line.second for line in cluster.lines(guest) if line.host == VICTIM)
    return f"the old guest stopped {first.second - last} s before the new one; its disk is kept"


def many_vms(cluster: HaCluster, options: Options) -> str:
    """A full host dies, and the links and disks are slow while its VMs get new replicas."""
    with capacity_for(cluster.env, options.guests + 2), _unlimited_vcpus(cluster):
        others = cluster.start_guests([OBSERVER, THIRD], protect=Protect(copies=2))
        guests = cluster.start_guests([VICTIM] * options.guests)
        assert cluster.client.ha_plan(VICTIM).survives
        with _slow_links(cluster), _slow_disks(cluster):
            lost_at = time.time()
            cluster.lab("kill", VICTIM)
            seconds = max(first.seen_at for first in cluster.wait_failover(guests)) - lost_at
            wait_for(
                lambda: all(_has_replica(cluster, guest) for guest in guests), "all have replicas"
            )
        loads = [node.load for node in cluster.client.nodes().nodes]
        assert all(load.memory_mib <= load.most_memory_mib for load in loads), loads
    expired = [event.resource for event in cluster.audit("expire_lease")]
    assert expired == [f"node/{VICTIM}"], expired
    cluster.check_undisturbed(others)
    return f"{len(guests)} guests ran after {seconds:.0f} s, and got new replicas; 1 lease expired"


def replica_is_old(cluster: HaCluster, options: Options) -> str:
    """A host dies while one replica is too old, and while another replica is being sent again."""
    host = cluster.hosts[VICTIM]
    (stale,) = cluster.start_guests([VICTIM], protect=Protect(copies=1, every_seconds=10))
    resent = _start_guest_with_data(cluster)
    blocked = cluster.hosts[cluster.status(stale).target]
    cluster.env.fault_filter.drop_data_channels(host, blocked)
    time.sleep(seconds := options.hold_seconds(600))
    assert not cluster.status(stale).armed, "a VM with an old replica is still armed"
    with _slow_links(cluster):
        before = _sent_bytes(host)
        host.kill("qemu-system", resent.uuid)  # a killed QEMU loses its dirty bitmaps
        wait_for(lambda: cluster.client.vm(resent.name).status.crash_restarts, "it restarts")
        wait_for(lambda: _sent_bytes(host) - before > 4 << 20, "it is sent", poll_seconds=0.2)
        cluster.lab("kill", VICTIM)
    (first,) = cluster.wait_failover([resent])
    assert first.counter > 1, "the guest has started from an empty disk"
    assert first.host != blocked.name, "the older of two replicas has started"
    read = ("qemu-io", "--read-only", "--force-share", "-c", f"read {_DATA}", _root_disk(resent))
    cluster.hosts[first.host].run(*read)
    status = cluster.status(stale)
    lag = re.search(r"lags by (\d+) s", status.message)
    assert status.state is HaState.WAITING, status
    assert lag, status
    assert {line.host for line in cluster.lines(stale)} == {VICTIM}, "an old replica has started"
    return f"blocked for {seconds} s: the VM waits ({lag[0]}); the other's complete replica started"


def fencing_is_bypassed(cluster: HaCluster, options: Options) -> str:
    """The guard of a cut-off host is killed. Then an operator tries to run a fenced guest."""
    host = cluster.hosts[VICTIM]
    (guest,) = cluster.start_guests([VICTIM])
    set_unit_options(host, "blixard-guard", "dead", "Restart=no")
    try:
        cluster.lab("cut", VICTIM)
        killed_at = time.time()
        host.kill(GUARD)
        (first,) = cluster.wait_failover([guest])
    finally:
        wait_for(lambda: host.init, "the host boots")
        set_unit_options(host, "blixard-guard", "dead")
    (reset_at,) = cluster.expect_resets(VICTIM)
    assert reset_at < first.second
    host.run("systemctl", "start", "blixardd", seconds=TIMEOUT_SECONDS)
    _try_to_run(cluster, guest)
    cluster.repair()
    cluster.wait_old_disks([guest])

    (guest,) = cluster.start_guests([VICTIM])
    cluster.lab("cut", VICTIM)
    cluster.wait_failover([guest])
    _try_to_run(cluster, guest, "resume")
    host.kill("qemu-system", guest.uuid)
    wait_for(lambda: "shut off" in host.run("virsh", "domstate", guest.name), "the guest is off")
    _try_to_run(cluster, guest)
    cluster.lab("heal")
    cluster.wait_old_disks([guest])
    return f"reset {reset_at - killed_at:.0f} s after the kill; resume, start, --alone ran no guest"


def failover_is_interrupted(cluster: HaCluster, options: Options) -> str:
    """The daemons of the leader and of a replica node are killed at each step of a failover."""
    guests = [cluster.create_guests([VICTIM], autostart_order=order)[0] for order in (1, 2, 3)]
    (off,) = cluster.create_guests([VICTIM])
    cluster.wait_counting(cluster.guests)
    cluster.hosts[VICTIM].run("virsh", "shutdown", off.name)  # as if the guest had shut down
    wait_for(lambda: cluster.client.vm(off.name).status.state is VmState.STOPPED, "it is off")
    cluster.wait_protected(cluster.guests)
    targets = [cluster.hosts[cluster.status(guest).target] for guest in guests]
    due_at = cluster.wait_renewal(VICTIM) + EXPIRY_SECONDS
    cluster.lab("kill", VICTIM)

    def directory(number: int) -> Path:
        return targets[number].path(f"/var/lib/blixard/vms/{guests[number].uuid}")

    steps: dict[str, tuple[Callable[[], object], Host | None]] = {
        "the lease is about to expire": (lambda: time.time() > due_at - 3, None),
        "the lease has expired": (lambda: cluster.lease(VICTIM) is LeaseState.EXPIRED, None),
        "a VM is assigned": (lambda: cluster.client.vm(guests[0].name).node != VICTIM, targets[0]),
        "a replica is promoted": (directory(1).exists, targets[1]),
        "a guest starts": (lambda: targets[2].find("qemu-system", guests[2].uuid), targets[2]),
    }
    for step, (is_reached, target) in steps.items():
        leader = cluster.hosts[cluster.leader()]
        wait_for(is_reached, step, poll_seconds=0.05)
        for host in {leader, target or leader}:
            host.kill(DAEMON)
    firsts = cluster.wait_failover(guests)
    order = [first.seen_at for first in firsts]
    assert order == sorted(order), "the guests have not started in their order"
    wait_for(lambda: cluster.client.vm(off.name).status.state is VmState.STOPPED, "it fails over")
    assert cluster.client.vm(off.name).node != VICTIM
    assert {line.host for line in cluster.lines(off)} == {VICTIM}, "a stopped guest has started"
    return f"killed at {len(steps)} steps; 3 guests started in order, and 1 stayed off"


def _try_to_run(cluster: HaCluster, guest: Guest, *more: str) -> None:
    """Try each way to run a guest on its fenced host, and check that the guest writes nothing."""
    host, begun = cluster.hosts[guest.node], time.time()
    attempts = [("virsh", verb, guest.name) for verb in (*more, "start")]
    for attempt in (*attempts, ("blixard", "vm", "start", guest.name, "--alone")):
        host.run("timeout", "10", *attempt, check=False)  # libvirt waits for a frozen guest
    time.sleep(3)
    lines = [line for line in cluster.lines(guest) if line.host == guest.node]
    assert lines[-1].seen_at < begun, f"{guest.name} has run on its fenced host"


def _start_guest_with_data(cluster: HaCluster) -> Guest:
    """Start a guest that has two replicas, and enough data that sending a replica takes time."""
    (guest,) = cluster.create_guests([VICTIM], power=Power.STOPPED, disk_mib=RESEND_MIB + 8)
    cluster.client.wait_vm(guest.name, [WaitCondition.STOPPED])
    cluster.hosts[VICTIM].run("qemu-io", "-c", f"write {_DATA}", _root_disk(guest))
    spec = VmSpec(name=guest.name, protect=Protect(copies=2), max_loss_seconds=3600)
    cluster.client.update_vm(spec, update_mask=["protect", "max_loss_seconds"])
    cluster.client.start_vm(guest.name)
    cluster.wait_counting([guest])
    cluster.wait_protected([guest])
    return guest


def _has_replica(cluster: HaCluster, guest: Guest) -> bool:
    protection = cluster.client.vm(guest.name).status.protection
    return protection is not None and protection.taken_at_ms > 0


def _root_disk(guest: Guest) -> str:
    return f"/var/lib/blixard/vms/{guest.uuid}/root.qcow2"


def _sent_bytes(host: Host) -> int:
    return int(host.path("/sys/class/net/host0/statistics/tx_bytes").read_text())


@contextmanager
def _unlimited_vcpus(cluster: HaCluster) -> Iterator[None]:
    """The hosts share this machine's few CPUs, so let only their memory limit the guests."""
    before = cluster.client.placement_rules().rules
    cluster.client.set_placement_rules(PlacementRules(cpus_per_mille=100_000), ["cpus_per_mille"])
    try:
        yield
    finally:
        cluster.client.set_placement_rules(before, ["cpus_per_mille"])


@contextmanager
def _slow_links(cluster: HaCluster) -> Iterator[None]:
    """Limit what each host sends. `scripts/lab up --rate` would also start a killed host."""
    limit = ("tbf", "rate", SLOW_LINK, "burst", "16kb", "latency", "50ms")
    for host in cluster.hosts.values():
        host.run("tc", "qdisc", "replace", "dev", "host0", "root", *limit)
    try:
        yield
    finally:
        for host in cluster.hosts.values():
            host.run("tc", "qdisc", "delete", "dev", "host0", "root", check=False)


@contextmanager
def _slow_disks(cluster: HaCluster) -> Iterator[None]:
    """Limit the write rate of the surviving hosts, whose disks are files on this machine."""
    number = cluster.lab.directory.stat().st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    disk = (device.parent if (device / "partition").exists() else device) / "dev"

    def limit(rate: int) -> None:
        for name in (OBSERVER, THIRD):
            group, numbers = cluster.hosts[name].group, disk.read_text().strip()
            if (v1 := Path("/sys/fs/cgroup/blkio", group)).exists():
                (v1 / "blkio.throttle.write_bps_device").write_text(f"{numbers} {rate}")
            else:
                Path("/sys/fs/cgroup", group, "io.max").write_text(
                    f"{numbers} wbps={rate or 'max'}"
                )

    limit(SLOW_DISK_BYTES)
    try:
        yield
    finally:
        limit(0)
