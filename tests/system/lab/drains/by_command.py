"""Drain scenarios that use ``blixard node``."""

from __future__ import annotations

import re
import time

from blixard.model.placement import NodeState
from blixard.model.vm import VmState
from blixard.reconcile.drain.plan import END_TIMEOUT_SECONDS
from tests.support.waiting import wait_until
from tests.system.lab.drains.guests import GuestGroup
from tests.system.lab.drains.nodes import (
    boot_ids,
    expect_failure,
    expect_success,
    guests_on,
    is_migrating,
    node_command,
    rebooted_hosts,
    states,
)
from tests.system.lab.moves.attempt import CLEANUP_SECONDS
from tests.system.lab.moves.breakpoints import LIBVIRTD
from tests.system.lab.moves.cluster import NAMES, WITNESS, LabEnvironment

DEADLINE_SECONDS = 20
GRACE_SECONDS = END_TIMEOUT_SECONDS + 60.0
"""Allows migrations that are running at the deadline to finish, even on a busy machine."""


def coordinator_reboots(env: LabEnvironment) -> str:
    """The leader coordinates a drain, and reboots during it."""
    source, other = NAMES[0], NAMES[1]
    with GuestGroup(env, [source] * 3) as guests:
        expect_success(env, WITNESS, "cordon", WITNESS)
        coordinator = env.hosts[WITNESS]
        coordinator.run("systemd-run", "--quiet", "blixard", "node", "drain", source)
        wait_until(lambda: is_migrating(env), "a guest is migrating")
        before = boot_ids(env)
        coordinator.run("systemctl", "reboot")
        output = expect_success(env, other, "drain", source)
        assert states(env)[source] is NodeState.DRAINED, output
        env.make_witness_leader()
        assert rebooted_hosts(env, before) == [WITNESS]
        guests.check()
        assert set(guests.current_nodes().values()) == {other}
    return f"the command on {other} followed the same drain to its end"


def autostart_on_cordoned_host(env: LabEnvironment) -> str:
    """A cordoned host with a VM that was shut down for a drain reboots, and must start no VM."""
    drained, other = NAMES[0], NAMES[1]
    client = env.cluster_client
    with GuestGroup(env, [drained] * 3) as guests:
        unmigratable, *others = guests.initial_nodes
        guests.make_unmigratable(unmigratable)
        output = expect_failure(env, other, "drain", drained)
        assert unmigratable in output, output
        assert set(states(env).values()) == {NodeState.ACTIVE}, (
            "the refused drain cordoned the node"
        )
        assert set(guests.current_nodes().values()) == {drained}, (
            "the refused drain migrated guests"
        )
        expect_success(env, other, "drain", drained, "--unmovable", "shut_down")
        env.lab("kill", drained)
        env.lab("start", drained)
        env.make_witness_leader()
        host = env.hosts[drained]
        for args in (
            f"vm start {unmigratable}",
            f"vm create new --image counting:1 --memory 64MiB --node {drained}",
            f"vm migrate {others[0]} --to {drained}",
        ):
            result = env.lab.try_run("ssh", drained, f"blixard {args}")
            assert result.returncode, f"{args}: {result.stdout}"
            assert "cordoned" in result.stderr, result.stderr
        time.sleep(CLEANUP_SECONDS)  # gives the restarted daemon time to autostart VMs
        assert not guests_on(host), "a guest is running on the cordoned host"
        assert states(env)[drained] is NodeState.DRAINED
        expect_success(env, other, "uncordon", drained)
        wait_until(
            lambda: client.vm(unmigratable).status.state is VmState.RUNNING,
            f"{unmigratable} is running again",
        )
        guests.check(rebooted={unmigratable})
    return "no VM started; the VM that was shut down for the drain started after the uncordon"


def unattended_deadline(env: LabEnvironment) -> str:
    """The libvirtd of the host to drain hangs permanently."""
    source, other = NAMES[0], NAMES[1]
    with GuestGroup(env, [source] * 2) as guests:
        host, started = env.hosts[source], time.monotonic()
        host.suspend(LIBVIRTD)
        try:
            result = node_command(env, other, "drain", source, "--deadline", f"{DEADLINE_SECONDS}s")
        finally:
            host.resume(LIBVIRTD)
        took = time.monotonic() - started
        assert result.returncode, result.stdout
        assert took < DEADLINE_SECONDS + GRACE_SECONDS, f"the drain ended after {took:.0f} s"
        assert re.search(rf"blixard node uncordon {source}", result.stderr), result.stderr
        guests.check()
    return f"gave up after {took:.0f} s, with a deadline of {DEADLINE_SECONDS} s"
