"""The case of two hosts and a witness."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import combinations

from blixard.model.errors import BlixardError, Reason
from blixard.model.ha import HaMode
from blixard.model.standby import Protect
from blixard.model.vm import VmSpec
from tests.support.clusters.lab_cluster import attempt_to_join
from tests.system.lab.ha.cluster import (
    DAEMON,
    EXPIRY_SECONDS,
    INSTRUCTIONS,
    TIMEOUT_SECONDS,
    Guest,
    HaCluster,
    restart_daemon,
    set_unit_options,
    wait_for,
)
from tests.system.lab.ha.options import Options
from tests.system.lab.moves.cluster import NAMES

FIRST, SECOND, WITNESS = NAMES


def two_hosts(cluster: HaCluster, options: Options) -> str:
    """Two voters refuse. With a witness, a daemon dies at each step of arming, and links fail."""
    with _without_third_host(cluster):
        guests = cluster.start_guests([FIRST, SECOND], ha=False, protect=Protect(copies=1))
        try:
            _set_ha(cluster, guests[0], HaMode.RESTART)
        except BlixardError as error:
            refusal = error
        else:
            raise AssertionError("two voters have accepted high availability")
        assert refusal.reason == Reason.HA_NEEDS_VOTERS, refusal
        assert "witness" in refusal.message, refusal
        _join_third_host(cluster, "Environment=BLIXARD_NODE_WITNESS=true")
        steps = _kill_at_each_step(cluster, guests[1])
        _set_ha(cluster, guests[0], HaMode.RESTART)
        guests = [Guest(guest.name, guest.uuid, guest.node, has_ha=True) for guest in guests]
        for link in combinations(NAMES, 2):
            cluster.wait_members()
            cluster.make_leader(FIRST)
            cluster.wait_protected(guests)
            cluster.lab("cut", *link)
            time.sleep(EXPIRY_SECONDS + 10)
            cluster.lab("heal")
        cluster.check_undisturbed(cluster.guests)
        cluster.check_no_expiry()
        cluster.wait_members()
        cluster.wait_protected(guests)
        cluster.lab("kill", SECOND)
        cluster.wait_failover(guests[1:])
    return f"refused; {steps} kills and 3 cut links stopped no guest; a power loss failed over"


def _kill_at_each_step(cluster: HaCluster, guest: Guest) -> int:
    """Turn high availability on several times, and kill the daemon at a later step each time."""
    host = cluster.hosts[guest.node]
    instructions = host.path(INSTRUCTIONS)

    def has_line(start: str) -> Callable[[], bool]:
        return lambda: f"\n{start}" in instructions.read_text()

    steps: dict[str, Callable[[], bool]] = {
        "the setting is committed": lambda: True,
        "the watchdog is requested": has_line("watchdog"),
        "the guest is listed": has_line(f"guarded {guest.uuid}"),
        "the VM is armed": lambda: cluster.status(guest).armed,
    }
    for step, is_reached in steps.items():
        _set_ha(cluster, guest, HaMode.NONE)
        wait_for(lambda: not instructions.exists() or not has_line("watchdog")(), "it is disarmed")
        # Starts in quick succession would exceed systemd's start rate limit.
        host.run("systemctl", "reset-failed", "blixardd")
        _set_ha(cluster, guest, HaMode.RESTART)
        wait_for(is_reached, step, poll_seconds=0.002)
        host.kill(DAEMON)
        host.run("systemctl", "start", "blixardd", seconds=TIMEOUT_SECONDS)
        cluster.wait_members()
        wait_for(has_line(f"guarded {guest.uuid}"), "the guest is listed again")
        wait_for(lambda: cluster.status(guest).armed, "the VM is armed")
    return len(steps)


def _set_ha(cluster: HaCluster, guest: Guest, mode: HaMode) -> None:
    cluster.client.update_vm(VmSpec(name=guest.name, ha=mode), update_mask=["ha"])


@contextmanager
def _without_third_host(cluster: HaCluster) -> Iterator[None]:
    """Remove the third host, and make it an ordinary node again afterwards."""
    _remove_third_host(cluster)
    try:
        yield
    finally:
        cluster.env.reset(None)
        wait_for(lambda: _remove_third_host(cluster) or True, "the witness is removed")
        _join_third_host(cluster)


def _remove_third_host(cluster: HaCluster) -> None:
    if any(member.name == WITNESS for member in cluster.client.members().members):
        cluster.make_leader(FIRST)
        cluster.client.remove_member(WITNESS, data_lost=True)


def _join_third_host(cluster: HaCluster, *options: str) -> None:
    """Join the third host with an empty data directory, as if it were a new machine."""
    host = cluster.hosts[WITNESS]
    host.run("systemctl", "stop", "blixardd", seconds=TIMEOUT_SECONDS)
    host.run("find", "/var/lib/blixard", "-mindepth", "1", "-delete")
    set_unit_options(host, "blixardd", "witness", *options)
    restart_daemon(host)
    token = cluster.hosts[FIRST].run("blixard", "cluster", "token", "create").strip()
    error = attempt_to_join(cluster.lab, WITNESS, token, FIRST)
    assert not error, error
    cluster.wait_members()
    wait_for(lambda: cluster.client.ha_status().voters == len(NAMES), "the third host votes")
