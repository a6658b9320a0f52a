"""Drain scenarios that use playbooks/rolling_migration.yml, which reboots the lab's hosts."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from blixard.model.operation import OperationKind
from blixard.model.placement import NodeState
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.drains.guests import GuestGroup
from tests.system.lab.drains.nodes import (
    ask_for_reboot,
    boot_ids,
    capacity_for,
    expect_success,
    is_migrating,
    rebooted_hosts,
    states,
)
from tests.system.lab.drains.package import newer_package
from tests.system.lab.drains.playbook import Playbook
from tests.system.lab.drains.scheduled import scheduled
from tests.system.lab.moves.cluster import NAMES, WITNESS, LabEnvironment

ROLLING = ROOT / "playbooks/rolling_migration.yml"
DEADLINE_SECONDS = 60
STAGE_SECONDS = 300.0
FIRST = NAMES[0]
"""The first host in a run in which all hosts need a reboot. The leader is last."""
_UNMANAGED_DOMAIN = """\
<domain type="qemu"><name>unmanaged</name><memory unit="MiB">32</memory>
<os><type arch="x86_64">hvm</type></os></domain>
"""
_BLOCK_START_FILE = "/etc/systemd/system/blixardd.service.d/never.conf"
_FAILING = "- name: Update the firmware\n  ansible.builtin.fail: {msg: the firmware is broken}\n"


def rolling_reboot(env: LabEnvironment) -> str:
    """Three complete runs: all hosts reboot, then none, then one host that has a new package."""
    upgraded = NAMES[1]
    with GuestGroup(env, [*NAMES, *NAMES]) as guests:

        def run_once(expected: Sequence[str]) -> None:
            with Playbook(env, ROLLING, {}) as run:
                run.succeeds()
                assert rebooted_hosts(env, before) == list(expected), run.tail
                guests.check()
                assert guests.current_nodes() == guests.initial_nodes, run.tail
                assert expected or not any(run.changed.values()), run.tail

        before = ask_for_reboot(env, NAMES)
        run_once(NAMES)
        before = boot_ids(env)
        run_once(())
        with newer_package(env.hosts[upgraded]):
            run_once([upgraded])
    return "six guests kept running; a second run changed nothing; a new package rebooted its host"


def killed_runs(env: LabEnvironment) -> str:
    """A run is killed at each stage, and the playbook is run again."""

    def is_off() -> bool:
        return "" in boot_ids(env).values()

    def is_back() -> bool:
        return not is_off() and NodeState.DRAINED in states(env).values()

    stages = {
        "guests leave": lambda: is_migrating(env),
        "a host reboots": is_off,
        "a host is back": is_back,
        "guests return": lambda: is_migrating(env, OperationKind.RETURN_VMS),
    }
    with GuestGroup(env, [*NAMES, *NAMES]) as guests:
        before = ask_for_reboot(env, NAMES)
        for stage, is_reached in stages.items():
            with rolling(env, blixard_lock_ttl=12) as run:
                wait_until(is_reached, stage, STAGE_SECONDS)
                assert not run.is_over, run.tail
        with rolling(env) as run:
            run.succeeds()
        assert rebooted_hosts(env, before) == list(NAMES), run.tail
        guests.check()
        assert guests.current_nodes() == guests.initial_nodes, run.tail
        assert not _cordoned_nodes(env), run.tail
    return f"{len(stages)} runs were killed, the fifth completed"


def unmigratable_vm(env: LabEnvironment) -> str:
    """The last host has a VM that cannot migrate, and another host has an unmanaged domain."""
    foreign = env.hosts[NAMES[1]]
    with GuestGroup(env, NAMES) as guests:
        stuck = next(name for name, node in guests.initial_nodes.items() if node == WITNESS)
        guests.make_unmigratable(stuck)
        file = foreign.path("/run/unmanaged.xml")
        file.write_text(_UNMANAGED_DOMAIN)
        foreign.run("virsh", "create", "/run/unmanaged.xml")
        before = ask_for_reboot(env, NAMES)
        try:
            with rolling(env) as run:
                output = run.fails()
        finally:
            foreign.run("virsh", "destroy", "unmanaged")
            file.unlink()
        assert stuck in output, output
        assert "unmanaged" in output, output
        assert not rebooted_hosts(env, before), output
        _check_unchanged(env, guests)
    return "both were reported before any host was changed"


def stuck_migration(env: LabEnvironment) -> str:
    """Migration connections are dropped, so the guests cannot leave the first host."""
    with GuestGroup(env, [FIRST, FIRST, NAMES[1]]) as guests:
        before = ask_for_reboot(env, NAMES)
        env.fault_filter.drop_new_connections(env.hosts[FIRST])
        try:
            with rolling(env, blixard_drain_timeout=DEADLINE_SECONDS) as run:
                output = run.fails()
        finally:
            env.fault_filter.heal()
        assert any(
            name in output for name, node in guests.initial_nodes.items() if node == FIRST
        ), output
        assert not rebooted_hosts(env, before), output
        _check_unchanged(env, guests)
    return "no host was rebooted, and the guests kept running on their hosts"


def host_does_not_return(env: LabEnvironment) -> str:
    """The first host reboots, and its daemon does not start."""
    host = env.hosts[FIRST]
    with GuestGroup(env, NAMES) as guests:
        host.path(_BLOCK_START_FILE).parent.mkdir(exist_ok=True)
        host.path(_BLOCK_START_FILE).write_text("[Unit]\nConditionPathExists=/nowhere\n")
        before = ask_for_reboot(env, NAMES)
        try:
            with rolling(env, blixard_health_timeout=DEADLINE_SECONDS) as run:
                output = run.fails()
            assert rebooted_hosts(env, before) == [FIRST], output
            assert "run the playbook again" in output, output
            assert _cordoned_nodes(env) == [FIRST], output
        finally:
            host.path(_BLOCK_START_FILE).unlink()
            host.run("systemctl", "daemon-reload")
            host.run("systemctl", "start", "blixardd")
        env.make_witness_leader()
        with rolling(env) as run:
            run.succeeds()
        assert rebooted_hosts(env, before) == list(NAMES), run.tail
        guests.check()
        assert guests.current_nodes() == guests.initial_nodes, run.tail
    return f"gave up after {DEADLINE_SECONDS} s, before the next host; the next run completed"


def maintenance_fails(env: LabEnvironment) -> str:
    """The operator's maintenance tasks fail on every drained host."""
    with GuestGroup(env, NAMES) as guests, TemporaryDirectory() as directory:
        tasks = Path(directory) / "firmware.yml"
        tasks.write_text(_FAILING)
        before = ask_for_reboot(env, NAMES)
        with rolling(env, blixard_drained_tasks=str(tasks)) as run:
            output = run.fails()
        assert not rebooted_hosts(env, before), output
        assert _cordoned_nodes(env) == [FIRST], output
        assert "the firmware is broken" in output, output
        assert "run the playbook again" in output, output
        expect_success(env, NAMES[1], "uncordon", FIRST)
        assert not _cordoned_nodes(env)
        guests.check()
    return "the run stopped at the first host, and said how to resume"


def return_to_full_hosts(env: LabEnvironment) -> str:
    """Two hosts have capacity for exactly six guests. In a second run, a guest cannot return."""
    with GuestGroup(env, [*NAMES, *NAMES]) as guests:
        ask_for_reboot(env, NAMES)
        with capacity_for(env, 3), rolling(env) as run:
            run.succeeds()
        guests.check()
        assert guests.current_nodes() == guests.initial_nodes, run.tail
        first, second = (name for name, node in guests.initial_nodes.items() if node == FIRST)
        ask_for_reboot(env, [FIRST])
        with rolling(env) as run:
            wait_until(
                lambda: states(env)[FIRST] is NodeState.DRAINED,
                "the host is drained",
                STAGE_SECONDS,
            )
            guests.make_unmigratable(second)
            run.succeeds()
        guests.check()
        assert guests.current_nodes()[first] == FIRST, run.tail
        assert guests.current_nodes()[second] != FIRST, run.tail
        assert second in run.output, run.tail
    return "guests returned before the next host was drained; the guest that could not was reported"


def concurrent_playbook(env: LabEnvironment) -> str:
    """A scheduled playbook declares each VM's node while the hosts are drained in turn."""
    with GuestGroup(env, [*NAMES, *NAMES]) as guests:
        before = ask_for_reboot(env, NAMES)
        with scheduled(env, guests.initial_nodes) as runs, rolling(env) as run:
            run.succeeds()
        assert rebooted_hosts(env, before) == list(NAMES), run.tail
        assert runs, "the scheduled playbook never completed"
        assert not any(runs), f"the scheduled playbook made changes: {runs}"
        guests.check()
        assert guests.current_nodes() == guests.initial_nodes, run.tail
    return f"{len(runs)} scheduled runs changed nothing"


def rolling(env: LabEnvironment, **variables: object) -> Playbook:
    """Start the rolling playbook without package upgrades. Its report omits earlier scenarios."""
    defaults = {"blixard_upgrade": "never", "blixard_report_hours": 0}
    return Playbook(env, ROLLING, defaults | variables)


def _check_unchanged(env: LabEnvironment, guests: GuestGroup) -> None:
    assert not _cordoned_nodes(env)
    assert guests.current_nodes() == guests.initial_nodes, "a guest is on another node"
    guests.check()


def _cordoned_nodes(env: LabEnvironment) -> list[str]:
    """Return the nodes that accept no VMs."""
    return [name for name, state in states(env).items() if state is not NodeState.ACTIVE]
