"""The modules and commands for restore drills and detached backups, with a real daemon."""

from __future__ import annotations

import re
from functools import partial

import pytest

from blixard.cli.main import main
from tests.collection.modules.conftest import SMALL, Task
from tests.support.programs.daemon import DaemonProcess


@pytest.fixture(autouse=True)
def backup_id(task: Task) -> str:
    """Create the VM web1, and return the ID of a backup that was taken detached."""
    task("backup", state="initialized")
    task("vm", name="web1", **SMALL)
    (operation,) = task("backup", name="web1", detach=True)["operations"]
    return str(task("operation_wait", id=operation["id"])["operation"]["backup"])


def test_a_backup_is_drilled_until_it_passes(task: Task, backup_id: str) -> None:
    drill = partial(task, "backup_drill", name="web1")
    assert drill(check=True)["changed"]
    failed = drill(command=["false"], fails=True)
    assert failed["drill"]["message"] == "the command false exited with code 1"
    passed = drill(console_text="booted", boot_timeout="1m")
    assert (passed["changed"], passed["drill"]["backup"]) == (True, backup_id)
    assert [drill(check=on)["changed"] for on in (True, False)] == [False, False]
    assert drill(force=True, check=True)["changed"]
    assert task("backup_info", name="web1")["backups"][-1]["drill"] == passed["drill"]
    assert not task("operation_info", vm="web1")["operations"]
    newest = task("operation_info", vm="web1", with_backups=True)["operations"][0]
    assert newest == passed["operation"]


def test_a_backup_is_drilled_again_for_each_new_check(task: Task) -> None:
    drill = partial(task, "backup_drill", name="web1")
    checks = ({}, {"command": ["echo", "ü"]}, {"console_text": "booted"})
    assert [drill(**check)["changed"] for check in checks * 2] == [True] * 3 + [False] * 3
    assert not drill(command=["false"], fails=True)["drill"]["passed"]
    assert drill()["changed"] and drill(**checks[1], check=True)["changed"]


def test_a_detached_restore_returns_its_operation(task: Task) -> None:
    restore = partial(task, "backup", name="web1", state="restored", new_name="copy", detach=True)
    (operation,) = restore()["operations"]
    task("operation_wait", id=operation["id"])
    assert not restore()["changed"]


def test_the_drills_of_a_schedule_are_set_and_stopped_idempotently(task: Task) -> None:
    schedule = partial(task, "backup_schedule", name="drilled")
    drill = {"every": "7d", "command": ["true"]}
    schedule(all=True, at=["9pm"], paused=True)
    assert [schedule(drill=drill)["changed"] for _ in range(2)] == [True, False]
    assert schedule(at=["10pm"])["schedule"]["spec"]["drill"]["every_seconds"] == 7 * 86400
    assert schedule(drill={"command": ["true"]}, fails=True)["msg"].startswith("drill.every")
    assert [schedule(drill={})["changed"] for _ in range(2)] == [True, False]
    schedule(state="absent")


def test_commands_drill_detach_and_schedule(
    daemon: DaemonProcess, backup_id: str, capfd: pytest.CaptureFixture[str]
) -> None:
    def run(words: str, code: int = 0) -> str:
        assert main(["--endpoint", daemon.endpoint, *words.split()]) == code
        return " ".join("".join(capfd.readouterr()).split())

    assert "would be drilled" in run("vm backup drill web1 --dry-run")
    assert "exited with code 1" in run("vm backup drill web1 --command false", 1)
    assert f"backup {backup_id} of web1: drill passed, restore" in run("vm backup drill web1")
    assert re.search(r"DRILL.* passed, restore [\d.]+ s", run("vm backup list web1"))
    run("vm backup drill web1 --console-text never --detach")
    assert "the restore drill of web1 was cancelled" in run("operation cancel web1")
    for words, outcome in (
        ("create web1", "is in store"),
        ("restore web1 --name second", "the restore of second from backup"),
        ("restore-disk web1 --to salvage", "the restore of volume salvage from backup"),
    ):
        follow = run(f"vm backup {words} --detach").partition("has started: blixard ")[2]
        assert outcome in run(" ".join(follow.split()[:3]))
    assert re.search(r"web1 \S+ - cancelled .*? drill", run("operation list"))

    run("vm backup schedule set weekly --all --at 9pm --pause --drill-every 7d --drill-timeout 1m")
    changed = run("vm backup schedule set weekly --drill-command true")
    assert "drills every 7d, command true, timeout 60 s" in changed
    assert "drills" not in run("vm backup schedule set weekly --no-drills")
    assert "--drill-every" in run("vm backup schedule set weekly --drill-command true", 2)
    run("vm backup schedule delete weekly --yes")


def test_a_restore_skips_a_failed_backup_but_a_drill_repeats_it(task: Task, backup_id: str) -> None:
    task("backup_drill", name="web1")
    (bad,) = task("backup", name="web1")["backups"]
    for _ in range(2):
        failed = task("backup_drill", name="web1", command=["false"], fails=True)
        assert failed["drill"]["backup"] == bad["id"]
    assert task("backup_info", name="web1")["default_backup"] == backup_id
    found = task("recovery_point_info", name="web1", store_timeout="5m")
    assert (found["best"]["kind"], found["complete"]) == ("disks", True)
    assert found["recovery_points"][-1]["verdict"] == "drill_failed"
    restored = task("backup", name="web1", state="restored", new_name="best", check=True)
    assert restored["selection"].startswith(f"backup {backup_id} is the newest good backup")
    assert task("backup", state="absent", backup=[bad["id"]], data_lost=True)["changed"]
