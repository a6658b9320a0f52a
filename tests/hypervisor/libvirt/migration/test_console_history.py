"""Transferring a guest's console log files during a migration."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.host.console_boot import boot_inode, mark_boot, result_path
from blixard.hypervisor.host.console_log import log_files
from blixard.hypervisor.libvirt.migration.console_history import (
    FILE_BYTES_MAX,
    compact,
    files_to_send,
    target_path,
)
from blixard.model.errors import BlixardError, Code


def test_current_log_becomes_the_newest_rotated_log_on_the_target(tmp_path: Path):
    log, target_log = tmp_path / "console.log", tmp_path / "there" / "console.log"
    (tmp_path / "console.log.1").write_text("oldest")
    (tmp_path / "console.log.0").write_text("older")
    log.write_text("new")
    offset = mark_boot(log)
    files = files_to_send(log)
    contents = {
        target_path(name, target_log).name: path.read_text() for name, path in files.items()
    }
    assert contents == {
        "console.log.0": "new",
        "console.log.1": "older",
        "console.log.2": "oldest",
        f"console.log-boot-{offset}": "new",
    }


def test_results_of_cloud_init_move_with_the_log(tmp_path: Path):
    log, target_log = tmp_path / "console.log", tmp_path / "there" / "console.log"
    for snapshot in ("", "before-upgrade"):
        result_path(log, snapshot).touch()
    received = {target_path(name, target_log) for name in files_to_send(log)}
    assert received == {result_path(target_log), result_path(target_log, "before-upgrade")}


def test_boot_marker_of_a_deleted_log_is_not_sent(tmp_path: Path):
    log = tmp_path / "console.log"
    log.write_text("old")
    offset = mark_boot(log)
    log.unlink()
    log.write_text("new")
    assert boot_inode(log, offset)
    assert list(files_to_send(log)) == ["log/0"]
    log.unlink()
    assert files_to_send(log) == {}


def test_repeated_migrations_keep_few_log_files(tmp_path: Path):
    source_log = tmp_path / "0" / "console.log"
    source_log.parent.mkdir()
    source_log.write_text("before\n")
    offset = mark_boot(source_log)
    for migration in range(1, 9):
        if migration == 4:  # the guest reboots once between migrations
            offset = mark_boot(source_log)
            with source_log.open("a") as log:
                log.write("boot\n")
        target_log = tmp_path / str(migration) / "console.log"
        target_log.parent.mkdir()
        for name, path in files_to_send(source_log).items():
            target_path(name, target_log).hardlink_to(path)
        compact(target_log)
        target_log.write_text(f"at {migration}\n")
        source_log = target_log
    text = [path.read_text() for path in log_files(source_log).values()]
    assert text == ["before\nat 1\nat 2\n", "at 3\nboot\nat 4\nat 5\nat 6\nat 7\n", "at 8\n"]
    assert boot_inode(source_log, offset) == list(log_files(source_log))[1]
    assert text[1][offset:].startswith("boot")


def test_large_logs_are_not_merged_and_the_oldest_are_deleted(tmp_path: Path):
    log = tmp_path / "console.log"
    for number in range(5):
        log.with_name(f"console.log.{number}").write_bytes(
            b"%d" % number * (FILE_BYTES_MAX // 2 + 1)
        )
    compact(log)
    assert [path.read_bytes()[:1] for path in log_files(log).values()] == [b"2", b"1", b"0"]


@pytest.mark.parametrize("name", ["log/", "log/x", "log/../0", "log/0/1", "own/x", "log-boot-", ""])
def test_invalid_names_have_no_target_path(tmp_path: Path, name: str):
    with pytest.raises(BlixardError) as caught:
        target_path(name, tmp_path / "console.log")
    assert caught.value.code is Code.INVALID_ARGUMENT
