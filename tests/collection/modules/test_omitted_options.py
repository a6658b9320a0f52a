"""A task keeps, or warns about, the values that it omits."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from blixard.cli.main import main
from tests.collection.action_plugins import run_task
from tests.collection.modules.conftest import SMALL, Task
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess


def test_retention_rules_change_singly_and_an_empty_node_selects_any_node(
    daemons: Daemons, tmp_path: Path
) -> None:
    daemon = daemons(
        settings={"backup.stores": f"nas={tmp_path}/nas", "backup.buckets": f"far={tmp_path}/none"}
    )
    daemon.start()
    run = partial(run_task, name="far", paused=True, endpoint=daemon.endpoint)
    for module, key, options in (
        ("offsite_copy", "offsite_copy", {"node": "n1", "allow_unencrypted": True}),
        ("backup_schedule", "schedule", {"all": True, "every": "1d"}),
    ):
        run(module, keep={"daily": 30, "monthly": 12}, **options)
        kept = [
            run(module, keep=keep)[key]["spec"]["keep"]
            for keep in ({"daily": 14}, {"daily": 0}, {})
        ]
        assert [(keep["daily"], keep["monthly"]) for keep in kept] == [(14, 12), (0, 12), (0, 0)]
    assert [run("offsite_copy", node="")["changed"] for _ in range(2)] == [True, False]


def test_replication_settings_change_singly(task: Task) -> None:
    vm = partial(task, "vm", name="a")
    vm(protect={"copies": 2}, **SMALL)
    assert vm(protect={"every": "5m"})["vm"]["spec"]["protect"] == {
        "copies": 2,
        "every_seconds": 300,
    }
    assert not vm(protect={"copies": 2})["changed"]


def test_an_omitted_placement_rule_is_removed_with_a_warning(task: Task) -> None:
    vm = partial(task, "vm", name="a")
    vm(placement={"apart": ["db"]}, **SMALL)
    for placement in ({}, {"apart": [], "together": ["shop"]}):
        assert "warnings" not in vm(placement=placement, check=True)
    assert "resets, placement.apart" in vm(placement={"together": ["shop"]})["warnings"][0]


def test_mail_settings_are_read_as_people_write_them(daemon: DaemonProcess) -> None:
    result = run_task(
        "notification_target",
        check=True,
        endpoint=daemon.endpoint,
        name="ops",
        smtp_host="mail.invalid",
        username="blixard",
        password="vaulted\n",
        sender="a@example.com",
        recipients="b@example.com, c@example.com",
    )
    assert result["target"]["spec"]["recipients"] == ["b@example.com", "c@example.com"]


def test_a_retention_below_an_hour_causes_a_warning(
    task: Task, daemon: DaemonProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    for keep, is_short in (("30", True), ("1M", True), ("1h", False), ("0", False)):
        assert bool(task("vm_retention", keep=keep)["warnings"]) == is_short
        assert main(["--endpoint", daemon.endpoint, "cluster", "retention", "--keep", keep]) == 0
        assert ("retained for only" in capfd.readouterr().err) == is_short
