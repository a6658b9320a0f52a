"""Scenarios of ``blixard node``."""

from __future__ import annotations

import re
import time

from blixard.model.placement import NodeState
from blixard.model.vm import VmState
from blixard.reconcile.drain.plan import END_TIMEOUT_SECONDS
from tests.system.lab.drains.guests import Crowd
from tests.system.lab.drains.nodes import (
    booted,
    boots_of,
    done,
    guests_on,
    is_moving,
    node_command,
    refused,
    states,
)
from tests.system.lab.moves.attempt import CLEANS_UP_SECONDS
from tests.system.lab.moves.breakpoints import LIBVIRTD
from tests.system.lab.moves.cluster import NAMES, WITNESS, Stand, until

DEADLINE_SECONDS = 20
GRACE_SECONDS = END_TIMEOUT_SECONDS + 60.0
"""The moves under way at the deadline have time to end, and a busy machine is late."""


def steered_by_a_host_that_reboots(stand: Stand) -> str:
    """The leader steers a drain, and reboots in the middle of it."""
    source, other = NAMES[0], NAMES[1]
    with Crowd(stand, [source] * 3) as crowd:
        done(stand, WITNESS, "cordon", WITNESS)
        steers = stand.hosts[WITNESS]
        steers.run("systemd-run", "--quiet", "blixard", "node", "drain", source)
        until(lambda: is_moving(stand), "a guest is on its way")
        before = boots_of(stand)
        steers.run("systemctl", "reboot")
        again = done(stand, other, "drain", source)
        assert states(stand)[source] is NodeState.DRAINED, again
        stand.lead()
        assert booted(stand, before) == [WITNESS]
        crowd.check()
        assert set(crowd.places().values()) == {other}
    return f"{other} was asked, and told of the same drain until its end"


def vms_that_start_by_themselves(stand: Stand) -> str:
    """A cordoned host boots, with a VM that was shut down there, and is asked for more."""
    emptied, other = NAMES[0], NAMES[1]
    client = stand.whoever
    with Crowd(stand, [emptied] * 3) as crowd:
        stays, *others = crowd.begun
        client.create_snapshot(stays, "before")
        client.wait_snapshot(stays, "before")
        said = refused(stand, other, "drain", emptied)
        assert stays in said, said
        assert set(states(stand).values()) == {NodeState.ACTIVE}, "it is cordoned all the same"
        assert set(crowd.places().values()) == {emptied}, "guests have moved all the same"
        done(stand, other, "drain", emptied, "--unmovable", "shut_down")
        stand.lab("kill", emptied)
        stand.lab("start", emptied)
        stand.lead()
        host = stand.hosts[emptied]
        for words in (
            f"vm start {stays}",
            f"vm create new --image counting:1 --memory 64MiB --node {emptied}",
            f"vm migrate {others[0]} --to {emptied}",
        ):
            asked = stand.lab.try_run("ssh", emptied, f"blixard {words}")
            assert asked.returncode, f"{words}: {asked.stdout}"
            assert "cordoned" in asked.stderr, asked.stderr
        time.sleep(CLEANS_UP_SECONDS)  # a daemon that has just started starts what is to be on
        assert not guests_on(host), "a guest is on there"
        assert states(stand)[emptied] is NodeState.DRAINED
        done(stand, other, "uncordon", emptied)
        until(lambda: client.vm(stays).status.state is VmState.RUNNING, f"{stays} is on again")
        crowd.check(anew={stays})
    return "none did; the VM that was shut down for it started when the host took VMs again"


def nobody_presses_a_key(stand: Stand) -> str:
    """The hypervisor of the host that is to be emptied stands still for ever."""
    source, other = NAMES[0], NAMES[1]
    with Crowd(stand, [source] * 2) as crowd:
        host, begun = stand.hosts[source], time.monotonic()
        host.halt(LIBVIRTD)
        try:
            ended = node_command(
                stand, other, "drain", source, "--deadline", f"{DEADLINE_SECONDS}s"
            )
        finally:
            host.go_on(LIBVIRTD)
        took = time.monotonic() - begun
        assert ended.returncode, ended.stdout
        assert took < DEADLINE_SECONDS + GRACE_SECONDS, f"it ended after {took:.0f} s"
        assert re.search(rf"blixard node uncordon {source}", ended.stderr), ended.stderr
        crowd.check()
    return f"given up {took:.0f} s after it began, with a deadline of {DEADLINE_SECONDS} s"
