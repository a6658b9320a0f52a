"""The modules for backups and schedules, and the command for schedules, with a real daemon."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from blixard.cli.main import main
from tests.collection.modules.conftest import SMALL, Task, names
from tests.support.programs.daemon import DaemonProcess
from tests.support.vm.file_systems import HOSTS, ext4


@pytest.fixture
def backup(task: Task) -> Task:
    """The backup module, with an empty store."""
    run = partial(task, "backup")
    run(state="initialized")
    run(state="absent", backup=[backup["id"] for backup in task("backup_info")["backups"]])
    return run


def test_backups_are_taken_once_verified_and_deleted(task: Task, backup: Task) -> None:
    assert not any(backup(state="initialized", check=on)["changed"] for on in (True, False))
    assert "no backup" in backup(state="verified", all=True, fails=True)["msg"]
    for name, tier in (("web1", "web"), ("web2", "web"), ("db1", "db")):
        task("vm", name=name, labels={"tier": tier}, **SMALL)
    first = backup(name="web1")["backups"]
    planned = backup(labels={"tier": "web"}, max_age="1h", check=True)
    assert planned["diff"]["after"] == f"web1: {first[0]['id']}\nweb2: (new backup)\n"
    assert task("backup_info")["backups"] == first
    assert backup(labels={"tier": "web"}, max_age="1h")["taken"] == planned["taken"] == ["web2"]
    assert backup(all=True, max_age="1h")["taken"] == ["db1"]
    assert not backup(all=True, max_age="1h")["changed"]
    assert backup(name="web1", max_age="0")["changed"]
    assert backup(name="web1", state="verified")["msg"] == "2 backups verified"

    task("vm", name="db1", state="absent")
    task("vm", name="db1", **SMALL)
    assert backup(all=True, max_age="1h")["taken"] == ["db1"], "the recreated VM has a new UUID"

    delete = partial(backup, state="absent", backup=[first[0]["id"]])
    assert [delete(check=on)["changed"] for on in (True, False, True, False)] == [1, 1, 0, 0]
    failed = backup(all=True, store="tape", fails=True)
    assert set(failed["failures"]) == {"web1", "web2", "db1"}
    assert "has no effect" in delete(max_age="30d", fails=True)["msg"]
    assert "select the VMs" in backup(name="", fails=True)["msg"]
    assert backup(name="later", check=True)["changed"]


def test_a_damaged_backup_is_shown_and_does_not_count_as_fresh(task: Task, backup: Task) -> None:
    task("vm", name="web1", **SMALL)
    backup(name="web1")
    (store,) = task("backup_info", include=["stores"])["stores"]
    (manifest,) = Path(store["path"]).glob("backups/*")
    manifest.write_bytes(manifest.read_bytes()[:-2] + b"?\n")
    backup(name="web1", state="verified", fails=True)
    info = task("backup_info", include=["backups", "stores"])
    assert info["backups"][0]["damage"] == "its manifest is damaged"
    assert info["stores"][0]["damaged_backups"] == 1
    assert backup(name="web1", max_age="1h")["changed"]


def test_a_vm_is_restored_once_unless_it_is_replaced(task: Task, backup: Task) -> None:
    uuid = task("vm", name="web1", state="started", **SMALL)["vm"]["uuid"]
    taken = backup(name="web1")["backups"][0]["id"]
    restore = partial(backup, name="web1", state="restored")
    assert not restore()["changed"]
    assert restore(new_name="web2", check=True)["restored"] == taken
    assert names(task) == ["web1"]
    assert [restore(new_name="web2")["changed"] for _ in range(2)] == [True, False]
    assert "assumes that an earlier task" in restore(replace=True, check=True)["warnings"][0]
    restore(replace=True, fails=True)
    task("vm", name="web1", state="stopped", labels={"since": "then"})
    vm = restore(replace=True, start=True)["vm"]
    assert (vm["uuid"], vm["spec"]["labels"], vm["status"]["state"]) == (
        uuid,
        {"since": "then"},
        "running",
    )


@pytest.mark.usefixtures("backup")
def test_schedule_is_created_updated_and_deleted_idempotently(task: Task) -> None:
    schedule = partial(task, "backup_schedule", name="nightly")
    expected = {"all": True, "at": ["9pm"], "weekdays": ["Sunday"], "keep": {"daily": 7}}
    assert schedule(state="pruned", check=True)["changed"]
    planned = schedule(check=True, **expected)
    assert schedule(**expected)["diff"] == planned["diff"]
    assert 'at: ["21:00"]' in planned["diff"]["after"]
    assert not schedule(**expected)["changed"] and not schedule()["changed"]
    assert schedule(paused=True)["schedule"]["spec"]["keep"]["daily"] == 7
    assert not schedule(state="pruned")["changed"]
    assert schedule(at=[870], fails=True)["msg"].startswith("at: 870 is a number")
    assert schedule(every="30s", fails=True)["msg"].startswith("every: 30 seconds")
    assert task("backup_info", include=["stores", "schedules"])["msg"] == "1 store, 1 schedule"
    gone = [schedule(state="absent", check=on)["changed"] for on in (True, False, False)]
    assert gone == [True, True, False]


@pytest.mark.usefixtures("backup")
def test_schedule_command_sets_shows_prunes_and_deletes(
    task: Task, daemon: DaemonProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    def run(words: str, code: int = 0) -> str:
        arguments = ["--endpoint", daemon.endpoint, "vm", "backup", "schedule", *words.split()]
        assert main(arguments) == code
        return " ".join("".join(capfd.readouterr()).split())

    task("vm", name="web1", **SMALL)
    output = run("set n --vm web1,web2 --at 9pm --weekdays weekend --keep-daily 7 --pause")
    assert "there is no VM web2 yet" in output and "when sat,sun 21:00 UTC" in output
    assert "keeps last 2, daily 7" in run("set n --keep-last 2")
    assert "is unchanged" in run("set n --keep-last 2")
    assert "when every 90m" in run("set n --every 1.5h --dry-run")
    assert "21:00 UTC paused 1 paused, 1 missing" in run("list")
    assert "web2 - missing" in run("show n")
    assert "0 of 0 backups would be removed" in run("prune n --dry-run")
    assert "its backups are kept" in run("delete n --yes")
    assert "blixard vm backup schedule list" in run("show n", 1)


def test_backup_of_a_deleted_vm_with_the_same_name_is_refused_in_check_mode(
    task: Task, backup: Task
) -> None:
    task("vm", name="twin", **SMALL)
    old = backup(name="twin")["backups"][0]["id"]
    task("vm", name="twin", state="absent")
    task("vm", name="twin", state="started", **SMALL)
    restore = partial(backup, name="twin", state="restored", replace=True, check=True)
    assert old in restore(fails=True)["msg"]
    assert task("backup_info", name="twin")["default_backup"] == ""
    own = backup(name="twin")["backups"][0]["id"]
    assert task("backup_info", name="twin")["default_backup"] == restore()["restored"] == own


@pytest.fixture
def command(daemon: DaemonProcess, capfd: pytest.CaptureFixture[str]) -> Callable[..., str]:
    """Run ``blixard`` without a terminal, and return its output with whitespace collapsed."""

    def run(words: str, code: int = 0) -> str:
        assert main(["--endpoint", daemon.endpoint, *words.split()]) == code
        return " ".join("".join(capfd.readouterr()).split())

    return run


def test_the_command_names_the_backup_that_it_restores(
    task: Task, backup: Task, command: Callable[..., str]
) -> None:
    task("vm", name="twin", **SMALL)
    old = backup(name="twin")["backups"][0]
    assert "UUID" not in command("vm backup list")
    task("vm", name="twin", state="absent")
    task("vm", name="twin", **SMALL)
    for listing in (command("vm backup list"), command("vm backup list twin")):
        assert old["uuid"] in listing and "CLUSTER" not in listing
    replace = "vm backup restore twin --replace"
    assert old["id"] in command(f"{replace} --yes", 1)
    own = backup(name="twin")["backups"][0]["id"]
    assert f"would be restored from backup {own}" in command(f"{replace} --dry-run")
    assert f"VM twin with backup {own} of twin?" in command(replace, 2)
    assert f"twin is restored from backup {own}" in command(f"{replace} --yes")


def test_restored_vm_without_the_selector_label_survives_a_purge(
    task: Task, backup: Task, command: Callable[..., str]
) -> None:
    declare = partial(
        task, "vms", selector={"set": "books"}, purge=True, vms=[{"name": "books1", **SMALL}]
    )
    declare()
    backup(name="books1")
    restore = partial(backup, name="books1", state="restored")
    restore(new_name="member", labels_from_backup=True)
    relabel = partial(restore, new_name="rescue", new_labels={"for": 1})
    assert 'labels: {"for": "1"}' in relabel(check=True)["diff"]["after"]
    assert not relabel()["warnings"]
    assert "warning" not in command("vm backup restore books1 --name bare")
    declare(delete_disks=True)
    assert sorted(names(task)) == ["bare", "books1", "rescue"]


def test_check_mode_warns_when_the_vm_or_backup_does_not_exist_yet(
    task: Task, backup: Task
) -> None:
    selectors: list[dict[str, Any]] = [
        {"name": "fresh1"},
        {"labels": {"set": "fresh"}},
        {"all": True},
    ]
    for selector in selectors:
        planned = backup(check=True, **selector)
        assert planned["changed"] and planned["warnings"]
        assert "(new backup)" in planned["diff"]["after"]
    for vm_exists in (False, True):
        if vm_exists:
            task("vm", name="fresh1", **SMALL)
        for selector in (selectors[0], selectors[2]):
            verified = backup(state="verified", check=True, **selector)
            assert verified["warnings"] and not verified["changed"]
        restored = backup(name="fresh1", state="restored", new_name="copy", check=True)
        assert restored["changed"] and restored["warnings"] and restored["diff"]["after"]
    backup(name="fresh1", state="verified", fails=True)
    backup(name="fresh1", store="tape", check=True, fails=True)


def test_check_mode_before_the_store_is_initialized(task: Task, backup: Task) -> None:
    for name in ("web1", "web2"):
        task("vm", name=name, **SMALL)
    store = Path(task("backup_info", include=["stores"])["stores"][0]["path"])
    away = store.rename(store.with_name("away"))
    try:
        assert backup(all=True, check=True)["changed"]
        assert backup(name="web1", state="verified", check=True)["warnings"]
        backup(name="web1", fails=True)
    finally:
        away.rename(store)


def test_backup_limits_are_declared_and_shown(
    task: Task, backup: Task, command: Callable[..., str]
) -> None:
    quota = partial(task, "quota", tenant="default")
    task("vm", name="web1", disk=64, **SMALL)
    planned = quota(backups=1, backup_size="1GiB", check=True)
    assert "backups: 1\nbackup_mib: 1024\n" in planned["diff"]["after"]
    try:
        assert [quota(backups=1, backup_size="1GiB")["changed"] for _ in range(2)] == [True, False]
        assert quota(vms=9)["quota"]["backup_limits"] == {"backups": 1, "backup_mib": 1024}
        backup(name="web1")
        assert backup(name="web1", fails=True)["error"]["code"] == "resource_exhausted"
        command("quota set default --backups 3")
        assert "1 of 3 64 MiB of 1 GiB" in command("quota list")
    finally:
        quota(state="absent")


def test_a_disk_is_restored_once(task: Task, backup: Task, command: Callable[..., str]) -> None:
    restore = partial(backup, name="web1", state="disk_restored", new_volume="rescue")
    assert restore(check=True)["warnings"]
    task("vm", name="web1", **SMALL)
    taken = backup(name="web1")["backups"][0]["id"]
    planned = restore(check=True)
    assert (planned["restored"], planned["diff"]) == (taken, restore()["diff"])
    assert not restore()["changed"]
    assert restore(new_volume="other", disk="log", fails=True)["error"]["field"] == "disk"
    assert restore(new_volume="other", pool="typo", fails=True)["error"]["field"] == "pool"
    output = command(f"vm backup restore-disk web1 {taken} --to second")
    assert f"from the root disk in backup {taken}" in output
    for name in ("rescue", "second"):
        assert task("volume", name=name, state="absent")["changed"]


def test_a_file_is_listed_and_restored_once(
    task: Task, backup: Task, command: Callable[..., str], tmp_path: Path
) -> None:
    dest = tmp_path / "hosts"
    restore = partial(backup, name="web1", state="file_restored", path="/etc/hosts", dest=str(dest))
    assert restore(check=True)["warnings"]
    command(f"image import {ext4(tmp_path)} --name with-files --version 1")
    task("vm", name="web1", **{**SMALL, "image": "with-files:1"})
    taken = backup(name="web1")["backups"][0]["id"]
    listed = task("backup_info", include=["files"], name="web1", path="/etc")
    assert [(file["name"], file["kind"]) for file in listed["files"]] == [("hosts", "file")]
    assert restore(check=True)["changed"] and not dest.exists()
    assert (restore()["restored"], dest.read_bytes()) == (taken, HOSTS)
    assert not restore()["changed"]
    dest.write_text("edited")
    assert restore()["changed"] and dest.read_bytes() == HOSTS

    assert "hosts file 0644" in command("vm backup files web1 /etc")
    output = command(f"vm backup restore-file web1 /etc/hosts --to {tmp_path}/copy")
    assert taken in output and (tmp_path / "copy").read_bytes() == HOSTS
    task("vm", name="web1", state="absent")
    task("image", name="with-files", version="1", state="absent")


def test_a_tenant_does_not_get_the_backups_of_the_former_tenant(task: Task, backup: Task) -> None:
    task("vm", name="web1", **SMALL)
    backup(name="web1")
    task("vm", name="web2", **SMALL)  # Keeps the image with its tenant.
    task("vm", name="web1", new_tenant="blue")
    files = task("backup_info", name="web1", tenant="blue", include=["files"], path="/", fails=True)
    assert "tenant blue has no such backup" in files["msg"]
    assert backup(name="web1", max_age="1h")["changed"]
