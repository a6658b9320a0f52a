"""Scenarios of playbooks/rolling_migration.yml, which boots the lab's hosts anew."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from blixard.model.operation import OperationKind
from blixard.model.placement import NodeState
from tests.support.programs.daemon import ROOT
from tests.system.lab.drains.guests import Crowd
from tests.system.lab.drains.nodes import (
    ask_for_reboot,
    booted,
    boots_of,
    done,
    is_moving,
    room_for,
    states,
)
from tests.system.lab.drains.package import newer_package
from tests.system.lab.drains.playbook import Playbook
from tests.system.lab.drains.scheduled import scheduled
from tests.system.lab.moves.cluster import NAMES, WITNESS, Stand, until

ROLLING = ROOT / "playbooks/rolling_migration.yml"
DEADLINE_SECONDS = 60
STAGE_SECONDS = 300.0
FIRST = NAMES[0]
"""The host whose turn is first where all need a reboot: the leader's is last."""
_STRANGER = """\
<domain type="qemu"><name>stranger</name><memory unit="MiB">32</memory>
<os><type arch="x86_64">hvm</type></os></domain>
"""
_NEVER = "/etc/systemd/system/blixardd.service.d/never.conf"
_FAILING = "- name: Update the firmware\n  ansible.builtin.fail: {msg: the firmware is broken}\n"


def hosts_boot_under_their_guests(stand: Stand) -> str:
    """The whole run, three times: every host boots, none does, one does for a new package."""
    upgraded = NAMES[1]
    with Crowd(stand, [*NAMES, *NAMES]) as crowd:

        def run_once(expected: Sequence[str]) -> None:
            with Playbook(stand, ROLLING, {}) as run:
                run.succeeds()
                assert booted(stand, before) == list(expected), run.tail
                crowd.check()
                assert crowd.places() == crowd.begun, run.tail
                assert expected or not any(run.changed.values()), run.tail

        before = ask_for_reboot(stand, NAMES)
        run_once(NAMES)
        before = boots_of(stand)
        run_once(())
        with newer_package(stand.hosts[upgraded]):
            run_once([upgraded])
    return (
        "six guests counted on; a second run changed nothing; a new package on one host booted it"
    )


def runs_that_are_killed(stand: Stand) -> str:
    """A run is killed at each stage, and the playbook is run again."""

    def is_off() -> bool:
        return "" in boots_of(stand).values()

    def is_back() -> bool:
        return not is_off() and NodeState.DRAINED in states(stand).values()

    stages = {
        "guests leave": lambda: is_moving(stand),
        "a host reboots": is_off,
        "a host is back": is_back,
        "guests return": lambda: is_moving(stand, OperationKind.RETURN_VMS),
    }
    with Crowd(stand, [*NAMES, *NAMES]) as crowd:
        before = ask_for_reboot(stand, NAMES)
        for stage, is_reached in stages.items():
            with rolling(stand) as run:
                until(is_reached, stage, STAGE_SECONDS)
                assert not run.is_over, run.tail
        with rolling(stand) as run:
            run.succeeds()
        assert booted(stand, before) == list(NAMES), run.tail
        crowd.check()
        assert crowd.places() == crowd.begun, run.tail
        assert not _taken_out(stand), run.tail
    return f"{len(stages)} runs were killed, the fifth did the rest"


def a_vm_that_cannot_move(stand: Stand) -> str:
    """On the host whose turn is last; and on another, a guest that is not Blixard's."""
    client, foreign = stand.whoever, stand.hosts[NAMES[1]]
    with Crowd(stand, NAMES) as crowd:
        stuck = next(name for name, node in crowd.begun.items() if node == WITNESS)
        client.create_snapshot(stuck, "before")
        client.wait_snapshot(stuck, "before")
        file = foreign.path("/run/stranger.xml")
        file.write_text(_STRANGER)
        foreign.run("virsh", "create", "/run/stranger.xml")
        before = ask_for_reboot(stand, NAMES)
        try:
            with rolling(stand) as run:
                said = run.fails()
        finally:
            foreign.run("virsh", "destroy", "stranger")
            file.unlink()
        assert stuck in said, said
        assert "stranger" in said, said
        assert not booted(stand, before), said
        _nothing_has_happened(stand, crowd)
    return "both were named before the first host was touched"


def a_vm_that_does_not_leave(stand: Stand) -> str:
    """Nothing gets through to where guests go, so that they stay on the first host."""
    with Crowd(stand, [FIRST, FIRST, NAMES[1]]) as crowd:
        before = ask_for_reboot(stand, NAMES)
        stand.cuts.lose_new_ones(stand.hosts[FIRST])
        try:
            with rolling(stand, blixard_drain_timeout=DEADLINE_SECONDS) as run:
                said = run.fails()
        finally:
            stand.cuts.heal()
        assert any(name in said for name, node in crowd.begun.items() if node == FIRST), said
        assert not booted(stand, before), said
        _nothing_has_happened(stand, crowd)
    return "no host was booted, and the guests ran on where they were"


def a_host_that_does_not_come_back(stand: Stand) -> str:
    """The first host boots, and its daemon does not start."""
    host = stand.hosts[FIRST]
    with Crowd(stand, NAMES) as crowd:
        host.path(_NEVER).parent.mkdir(exist_ok=True)
        host.path(_NEVER).write_text("[Unit]\nConditionPathExists=/nowhere\n")
        before = ask_for_reboot(stand, NAMES)
        try:
            with rolling(stand, blixard_health_timeout=DEADLINE_SECONDS) as run:
                said = run.fails()
            assert booted(stand, before) == [FIRST], said
            assert f"blixard node uncordon {FIRST}" in said, said
            assert _taken_out(stand) == [FIRST], said
        finally:
            host.path(_NEVER).unlink()
            host.run("systemctl", "daemon-reload")
            host.run("systemctl", "start", "blixardd")
        stand.lead()
        with rolling(stand) as run:
            run.succeeds()
        assert booted(stand, before) == list(NAMES), run.tail
        crowd.check()
        assert crowd.places() == crowd.begun, run.tail
    return f"given up after {DEADLINE_SECONDS} s, before the next host; the next run did the others"


def a_host_that_fails(stand: Stand) -> str:
    """The operator's own tasks fail on every host that is empty."""
    with Crowd(stand, NAMES) as crowd, TemporaryDirectory() as directory:
        tasks = Path(directory) / "firmware.yml"
        tasks.write_text(_FAILING)
        before = ask_for_reboot(stand, NAMES)
        with rolling(stand, blixard_drained_tasks=str(tasks)) as run:
            said = run.fails()
        assert not booted(stand, before), said
        assert _taken_out(stand) == [FIRST], said
        assert "the firmware is broken" in said, said
        assert f"blixard node uncordon {FIRST}" in said, said
        done(stand, NAMES[1], "uncordon", FIRST)
        assert not _taken_out(stand)
        crowd.check()
    return "the run ended with the first host, and named the command that gives it back"


def homes_in_hosts_that_are_full(stand: Stand) -> str:
    """Two hosts have room for six guests, and no more; later on, a guest cannot go home."""
    client = stand.whoever
    with Crowd(stand, [*NAMES, *NAMES]) as crowd:
        ask_for_reboot(stand, NAMES)
        with room_for(stand, 3), rolling(stand) as run:
            run.succeeds()
        crowd.check()
        assert crowd.places() == crowd.begun, run.tail
        first, second = (name for name, node in crowd.begun.items() if node == FIRST)
        ask_for_reboot(stand, [FIRST])
        with rolling(stand) as run:
            until(lambda: states(stand)[FIRST] is NodeState.DRAINED, "it is empty", STAGE_SECONDS)
            client.create_snapshot(second, "before")
            run.succeeds()
        crowd.check()
        assert crowd.places()[first] == FIRST, run.tail
        assert crowd.places()[second] != FIRST, run.tail
        assert second in run.said, run.tail
    return "each host had its guests back before the next was emptied; who could not go was named"


def a_playbook_that_runs_all_the_time(stand: Stand) -> str:
    """It says where each VM belongs, while the hosts are emptied in turn."""
    with Crowd(stand, [*NAMES, *NAMES]) as crowd:
        before = ask_for_reboot(stand, NAMES)
        with scheduled(stand, crowd.begun) as runs, rolling(stand) as run:
            run.succeeds()
        assert booted(stand, before) == list(NAMES), run.tail
        assert runs, "it has never come to its end"
        assert not any(runs), f"it has changed something: {runs}"
        crowd.check()
        assert crowd.places() == crowd.begun, run.tail
    return f"{len(runs)} runs of it changed nothing"


def rolling(stand: Stand, **variables: object) -> Playbook:
    """A run of the playbook, on hosts whose packages stay as they are."""
    return Playbook(stand, ROLLING, {"blixard_upgrade": "never", **variables})


def _nothing_has_happened(stand: Stand, crowd: Crowd) -> None:
    assert not _taken_out(stand)
    assert crowd.places() == crowd.begun, "a guest has moved"
    crowd.check()


def _taken_out(stand: Stand) -> list[str]:
    """The hosts that take no VMs."""
    return [name for name, state in states(stand).items() if state is not NodeState.ACTIVE]
