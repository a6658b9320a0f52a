"""The modules report the last backup, and the VMs that a task leaves without a schedule."""

from __future__ import annotations

import pytest

from tests.collection.modules.conftest import SMALL, Task


@pytest.mark.slow
def test_vms_without_a_schedule_are_listed_and_announced(task: Task) -> None:
    task("backup", state="initialized")
    for name in ("db", "web"):
        task("vm", name=name, labels={"env": "prod"}, **SMALL)
    (backup,) = task("backup", name="db")["backups"]
    assert task("vm_info", name="db")["vms"][0]["status"]["backup"]["last"]["id"] == backup["id"]
    task("backup_schedule", name="nightly", labels={"env": "prod"}, at="02:30")
    (warning,) = task("vm", name="db", labels={"owner": "dba"})["warnings"]
    assert "no schedule backs up VM db" in warning
    assert task("vm_info")["without_backup_schedule"] == ["db"]
    for check in (True, False):
        (warning,) = task("backup_schedule", name="nightly", state="absent", check=check)[
            "warnings"
        ]
        assert "no schedule backs up web" in warning
