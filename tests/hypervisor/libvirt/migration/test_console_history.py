"""The log of a guest that moves, as the files of two hosts."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.host.console_boot import boot_inode, mark_boot
from blixard.hypervisor.libvirt.migration.console_history import (
    FILE_BYTES_MAX,
    compact,
    files_to_send,
    target_path,
)
from blixard.model.errors import BlixardError, Code
from blixard.services.guest.console_log import log_files


def test_the_newest_file_becomes_the_first_of_the_older_ones(tmp_path: Path):
    log, there = tmp_path / "console.log", tmp_path / "there" / "console.log"
    (tmp_path / "console.log.1").write_text("oldest")
    (tmp_path / "console.log.0").write_text("older")
    log.write_text("new")
    offset = mark_boot(log)
    files = files_to_send(log)
    places = {target_path(name, there).name: path.read_text() for name, path in files.items()}
    assert places == {
        "console.log.0": "new",
        "console.log.1": "older",
        "console.log.2": "oldest",
        f"console.log-boot-{offset}": "new",
    }


def test_a_mark_of_what_is_gone_stays(tmp_path: Path):
    log = tmp_path / "console.log"
    log.write_text("old")
    offset = mark_boot(log)
    log.unlink()
    log.write_text("new")
    assert boot_inode(log, offset)
    assert list(files_to_send(log)) == ["log/0"]
    log.unlink()
    assert files_to_send(log) == {}


def test_a_guest_that_moves_often_keeps_few_files(tmp_path: Path):
    here = tmp_path / "0" / "console.log"
    here.parent.mkdir()
    here.write_text("before\n")
    offset = mark_boot(here)
    for move in range(1, 9):
        if move == 4:  # the guest boots once on its way
            offset = mark_boot(here)
            with here.open("a") as log:
                log.write("boot\n")
        there = tmp_path / str(move) / "console.log"
        there.parent.mkdir()
        for name, path in files_to_send(here).items():
            target_path(name, there).hardlink_to(path)
        compact(there)
        there.write_text(f"at {move}\n")
        here = there
    text = [path.read_text() for path in log_files(here).values()]
    assert text == ["before\nat 1\nat 2\n", "at 3\nboot\nat 4\nat 5\nat 6\nat 7\n", "at 8\n"]
    assert boot_inode(here, offset) == list(log_files(here))[1]
    assert text[1][offset:].startswith("boot")


def test_large_files_stay_apart_and_the_oldest_go(tmp_path: Path):
    log = tmp_path / "console.log"
    for number in range(5):
        log.with_name(f"console.log.{number}").write_bytes(
            b"%d" % number * (FILE_BYTES_MAX // 2 + 1)
        )
    compact(log)
    assert [path.read_bytes()[:1] for path in log_files(log).values()] == [b"2", b"1", b"0"]


@pytest.mark.parametrize("name", ["log/", "log/x", "log/../0", "log/0/1", "own/x", "log-boot-", ""])
def test_nothing_else_has_a_place(tmp_path: Path, name: str):
    with pytest.raises(BlixardError) as caught:
        target_path(name, tmp_path / "console.log")
    assert caught.value.code is Code.INVALID_ARGUMENT
