"""The cases in which no host has failed, so no host may reset and no VM may fail over."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import combinations
from pathlib import Path

from blixard.model.operation import OperationState
from blixard.model.standby import Protect
from tests.support.clocks.wall_clock import WallClock
from tests.system.lab.drains.by_playbook import rolling
from tests.system.lab.drains.nodes import ask_for_reboot, rebooted_hosts
from tests.system.lab.ha.cluster import (
    DAEMON,
    EXPIRY_SECONDS,
    GUARD,
    LEASE_SECONDS,
    STORE,
    STORE_PATH,
    TIMEOUT_SECONDS,
    Guest,
    HaCluster,
    restart_daemon,
    set_unit_options,
    wait_for,
)
from tests.system.lab.ha.options import Options
from tests.system.lab.ha.record import longest_pause
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.moves.host import Host

HEAL_INTERVAL_SECONDS = 40
# The kernel waits for a FUSE server that does not exist, like it waits for a dead NFS server.
_HANGING_MOUNT = f"""
test -e /dev/fuse || mknod /dev/fuse c 10 229
exec 3<>/dev/fuse
mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other hang {STORE_PATH}
exec sleep infinity
"""


def cut_all_links(cluster: HaCluster, seconds: float) -> None:
    """Cut all links, and after `seconds` heal one link after the other."""
    for name in NAMES[:-1]:
        cluster.lab("cut", name)
    time.sleep(seconds)
    for number, link in enumerate(combinations(NAMES, 2)):
        time.sleep(HEAL_INTERVAL_SECONDS if number else 0)
        cluster.lab("heal", *link)


def switch_reboots(cluster: HaCluster, options: Options) -> str:
    """All links are cut, and return 40 s apart."""
    plain = cluster.create_guests(NAMES, ha=False)
    armed = cluster.start_guests(NAMES)
    cut_all_links(cluster, seconds := options.hold_seconds(300))
    pauses = _check_thawed(cluster, armed)
    cluster.check_undisturbed(plain)
    cluster.check_no_expiry()
    cluster.wait_protected(armed)
    return f"cut for {seconds} s; 3 guests frozen for {pauses}, then thawed; 3 others never stopped"


def two_hosts_reboot(cluster: HaCluster, options: Options) -> str:
    """Two hosts are drained and shut down together, while the third runs all guests."""
    *drained, last = NAMES
    cluster.observer = last
    plain = cluster.create_guests([drained[0], last], ha=False)
    guests = cluster.start_guests([drained[1], last], protect=Protect(copies=2))
    for name in drained:
        reply = cluster.client.drain_node(name)
        assert reply.operation is not None
        ended = cluster.client.wait_operation(reply.operation.id, timeout_seconds=TIMEOUT_SECONDS)
        assert ended.state is OperationState.COMPLETED, ended.message
    warnings = reply.warnings
    assert any("loses its quorum" in warning for warning in warnings), warnings
    wait_for(lambda: not any(cluster.status(vm).armed for vm in guests), "the VMs are disarmed")
    for name in drained:
        cluster.hosts[name].run("systemctl", "poweroff", "--no-block")
    time.sleep(EXPIRY_SECONDS + LEASE_SECONDS // 2)
    for name in drained:
        wait_for(lambda name=name: " off " in cluster.lab.status()[name], f"{name} is off")  # type: ignore[misc]
        cluster.lab("start", name)
    cluster.wait_members()
    cluster.check_undisturbed([*plain, *guests])
    cluster.check_no_expiry()
    return "the second drain warned, and disarmed the VMs; no guest stopped"


def daemon_stops(cluster: HaCluster, options: Options) -> str:
    """A daemon is stopped, all daemons and guards are upgraded, and all hosts reboot in turn."""
    stopped = cluster.hosts[NAMES[1]]
    guests = cluster.start_guests(NAMES)
    stopped.run("systemctl", "stop", "blixardd", seconds=TIMEOUT_SECONDS)
    time.sleep(seconds := options.hold_seconds(3600))
    assert "stopped" in cluster.status(guests[1]).message, cluster.status(guests[1])
    restart_daemon(stopped)
    for host in cluster.hosts.values():
        cluster.wait_members()
        cluster.wait_protected(guests)
        _upgrade(cluster, host)
    cluster.wait_members()
    cluster.wait_protected(guests)
    before = ask_for_reboot(cluster.env, NAMES)
    with rolling(cluster.env) as run:
        run.succeeds()
    assert rebooted_hosts(cluster.env, before) == list(NAMES), run.tail
    cluster.check_undisturbed(guests)
    cluster.check_no_expiry()
    cluster.wait_protected(guests)
    return f"stopped for {seconds} s, 3 hosts upgraded and rebooted; no guest was frozen"


def backup_store_hangs(cluster: HaCluster, options: Options) -> str:
    """The backup store's mount hangs on all hosts, while each host backs up a guest."""
    guests = cluster.start_guests(NAMES)
    for name in NAMES:
        cluster.client.init_vm_backup_store(STORE, node=name)
    with ThreadPoolExecutor() as pool, ExitStack() as mounts:
        for host in cluster.hosts.values():
            mounts.enter_context(_hanging_store(host))
        backups = [pool.submit(cluster.client.backup_vm, guest.name) for guest in guests]
        time.sleep(seconds := options.hold_seconds(600))
        assert all(not backup.done() or backup.exception() for backup in backups), "no hang"
        cluster.wait_protected(guests)
    for guest in guests:
        wait_for(lambda guest=guest: cluster.client.backup_vm(guest.name), "a backup works again")  # type: ignore[misc]
    cluster.check_undisturbed(guests)
    cluster.check_no_expiry()
    return f"hung for {seconds} s; the VMs stayed protected, and no guest stopped"


def leader_is_paused(cluster: HaCluster, options: Options) -> str:
    """The leader is suspended just before an expiry, and returns later. Then a clock is wrong."""
    observer, victim, leader = NAMES
    guests = cluster.start_guests([victim])
    cluster.make_leader(leader)
    renewed_at = cluster.wait_renewal(victim)
    cluster.lab("cut", victim)
    time.sleep(renewed_at + EXPIRY_SECONDS - 2 - time.time())
    cluster.hosts[leader].suspend(DAEMON)
    silence = time.time() - renewed_at
    cluster.lab("heal")
    _check_thawed(cluster, guests)
    cluster.hosts[leader].resume(DAEMON)
    cluster.wait_members()
    cluster.check_no_expiry()
    guests += cluster.start_guests([observer])
    with ExitStack() as stack:
        clocks = {name: stack.enter_context(_adjustable_clock(cluster, name)) for name in NAMES[:2]}
        for name, offset in ((observer, 3600), (victim, -3600)):
            cluster.wait_protected(guests)
            cluster.make_leader(observer)
            clocks[name].set(offset)
            time.sleep(EXPIRY_SECONDS + 10)
            clocks[name].set(0)
    cluster.check_kept_memory(guests[:1])
    cluster.check_undisturbed(guests[1:])
    assert longest_pause(cluster.lines(guests[0])[-2 * EXPIRY_SECONDS :]) < LEASE_SECONDS / 2
    cluster.check_no_expiry()
    return f"leader suspended after {silence:.0f} s of silence; clocks off by +1 h and -1 h"


def _check_thawed(cluster: HaCluster, guests: Sequence[Guest]) -> str:
    """Check that the guests were frozen and have continued. Return how long they were frozen."""
    cluster.check_kept_memory(guests)
    assert set(guests) <= set(cluster.frozen_guests()), "an armed guest ran without a lease"
    pauses = sorted(longest_pause(cluster.lines(guest)) for guest in guests)
    return f"{pauses[0]} to {pauses[-1]} s"


def _upgrade(cluster: HaCluster, host: Host) -> None:
    """Replace the files of the running daemon and guard, and restart both."""
    old = {*host.find(DAEMON), *host.find(GUARD)}
    host.path("/opt/blixard/code").unlink()  # `up` then takes the installed code for outdated
    cluster.lab("up")
    for program in (DAEMON, GUARD):
        wait_for(lambda program=program: set(host.find(program)) - old, f"{program} restarts")  # type: ignore[misc]


@contextmanager
def _hanging_store(host: Host) -> Iterator[None]:
    host.run("systemd-run", "--unit=hang", "--collect", "sh", "-ec", _HANGING_MOUNT)
    try:
        mounts = Path(f"/proc/{host.find(DAEMON)[0]}/mounts")
        wait_for(lambda: STORE_PATH in mounts.read_text(), "the daemon sees the mount")
        yield
    finally:
        host.run("systemctl", "stop", "hang")
        host.run("umount", "--lazy", "--no-canonicalize", STORE_PATH)


@contextmanager
def _adjustable_clock(cluster: HaCluster, name: str) -> Iterator[WallClock]:
    """Restart a daemon with a wall clock of its own. All hosts share this machine's real clock."""
    host, directory = cluster.hosts[name], "/mnt/clock"
    host.path(directory).mkdir(exist_ok=True)
    clock = WallClock(host.path(f"{directory}/offset"))
    prelude = clock.prelude.replace(str(host.path(directory)), directory)
    host.path(f"{directory}/sitecustomize.py").write_text(prelude)
    set_unit_options(host, "blixardd", "clock", f"Environment=PYTHONPATH={directory}")
    try:
        restart_daemon(host)
        cluster.wait_members()
        yield clock
    finally:
        clock.set(0)
        set_unit_options(host, "blixardd", "clock")
