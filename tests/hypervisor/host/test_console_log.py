"""The console log is read as one stream while its files are rotated, removed or truncated."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.hypervisor.host.console_boot import boot_inode, mark_boot
from blixard.hypervisor.host.console_log import LogReader, log_files, tail_start
from blixard.services.guest.console import LineSearch


class Writer:
    """Writes and rotates a log as virtlogd does, with a size limit and a number of backups."""

    def __init__(self, log: Path, *, size: int = 100, backups: int = 3) -> None:
        self.log = log
        self._size = size
        self._backups = backups
        self.written = b""

    def write(self, data: bytes) -> None:
        self.written += data
        while data:
            present = self.log.stat().st_size if self.log.exists() else 0
            free = self._size - present
            if free <= 0:
                self.rotate()
                continue
            with self.log.open("ab") as file:
                file.write(data[:free])
            data = data[free:]

    def rotate(self) -> None:
        self.backup(self._backups - 1).unlink(missing_ok=True)
        for number in range(self._backups - 2, -1, -1):
            if self.backup(number).exists():
                self.backup(number).rename(self.backup(number + 1))
        self.log.rename(self.backup(0))

    def backup(self, number: int) -> Path:
        return self.log.with_name(f"{self.log.name}.{number}")


@pytest.fixture
def writer(tmp_path: Path) -> Writer:
    return Writer(tmp_path / "console.log")


def read_all(reader: LogReader) -> bytes:
    data = b""
    while chunk := reader.read():
        data += chunk
    return data


def text(count: int, seed: int = 1) -> bytes:
    return random.Random(seed).randbytes(count)


def test_files_rotated_before_the_reader_opened_are_read_in_order(writer: Writer) -> None:
    writer.write(text(350))
    reader = LogReader(writer.log)
    assert read_all(reader) == writer.written
    reader.close()


def test_lagging_reader_misses_nothing_that_is_retained(writer: Writer) -> None:
    writer.write(text(80))
    reader = LogReader(writer.log)
    seen = read_all(reader)
    for seed in range(20):
        writer.write(text(random.Random(seed).randrange(1, 290), seed))
        seen += read_all(reader)
    assert seen == writer.written


@given(st.lists(st.tuples(st.integers(0, 250), st.booleans()), max_size=20))
def test_any_interleaving_of_writes_and_reads_loses_nothing(
    tmp_path_factory: pytest.TempPathFactory, steps
) -> None:
    writer = Writer(tmp_path_factory.mktemp("log") / "console.log", backups=50)
    reader = LogReader(writer.log)
    seen = b""
    for count, read in steps:
        writer.write(text(count, count))
        if read:
            seen += reader.read()
    assert seen + read_all(reader) == writer.written
    reader.close()


def test_reader_too_far_behind_continues_with_the_oldest_remaining_file(writer: Writer) -> None:
    writer.write(text(100))
    reader = LogReader(writer.log)
    first = reader.read()
    writer.write(text(1000, 2))
    # The reader's file was removed; three backups and the newest file remain.
    assert first + read_all(reader) == writer.written[:100] + writer.written[-400:]


def test_position_follows_its_file_through_rotation(writer: Writer) -> None:
    writer.write(text(50))
    assert mark_boot(writer.log) == 50
    inode = boot_inode(writer.log, 50)
    assert inode == writer.log.stat().st_ino
    writer.write(text(200, 2))
    assert read_all(LogReader(writer.log, 50, inode)) == writer.written[50:]
    # After the file is removed, its inode number is not reused, and the remaining files are read.
    writer.write(text(400, 3))
    assert inode not in log_files(writer.log)
    assert read_all(LogReader(writer.log, 50, inode)) == writer.written[-350:]


def test_only_the_newest_boot_is_marked(writer: Writer) -> None:
    assert mark_boot(writer.log) == 0
    assert boot_inode(writer.log, 0) == 0, "there was no log"
    writer.write(text(50))
    assert [mark_boot(writer.log), mark_boot(writer.log)] == [50, 50]
    writer.write(text(20))
    assert mark_boot(writer.log) == 70
    assert boot_inode(writer.log, 50) == 0
    assert boot_inode(writer.log, 70) == writer.log.stat().st_ino
    assert len(list(writer.log.parent.iterdir())) == 2


def test_position_without_an_inode_refers_to_the_newest_file(writer: Writer) -> None:
    writer.write(text(250))
    assert read_all(LogReader(writer.log, 20)) == writer.written[220:]
    assert read_all(LogReader(writer.log, 999)) == writer.written[200:]


@pytest.mark.parametrize("count", [1, 50, 51, 150, 151, 350, 351, 9999])
def test_tail_includes_rotated_files(writer: Writer, count: int) -> None:
    writer.write(text(350))
    assert (
        read_all(LogReader(writer.log, *tail_start(writer.log, count))) == writer.written[-count:]
    )


def test_tail_of_zero_bytes_reads_the_complete_log(writer: Writer) -> None:
    assert tail_start(writer.log, 10) == (0, 0)
    writer.write(text(350))
    assert read_all(LogReader(writer.log, *tail_start(writer.log, 0))) == writer.written


def test_truncated_log_is_read_from_its_start(writer: Writer) -> None:
    reader = LogReader(writer.log)
    assert reader.read() == b""
    writer.write(b"one more")
    assert (reader.read(), reader.read()) == (b"one more", b"")
    writer.log.write_bytes(b"cut")
    assert reader.read() == b"cut"


def test_removed_and_recreated_log_is_read_from_its_start(tmp_path: Path) -> None:
    log = tmp_path / "console.log"
    log.write_bytes(b"one")
    reader = LogReader(log)
    assert reader.read() == b"one"
    log.unlink()
    assert reader.read() == b""
    log.write_bytes(b"longer than one")
    assert reader.read() == b"longer than one"


def test_logrotate_names_are_recognized_and_other_files_ignored(tmp_path: Path) -> None:
    log = tmp_path / "console.log"
    for name in (
        "console.log",
        "console.log.1",
        "console.log.2",
        "console.log.x",
        "console.log.1.gz",
    ):
        (tmp_path / name).write_text(name)
    assert [path.name for path in log_files(log).values()] == [
        "console.log.2",
        "console.log.1",
        "console.log",
    ]
    assert log_files(tmp_path / "none" / "console.log") == {}


def test_text_is_found_across_a_rotation(writer: Writer) -> None:
    writer.write(b"x" * 95 + b"\nlog")
    search = LineSearch(writer.log, "login:", 0)
    assert search.find_line() == ""
    writer.write(b"in: now\n")
    assert writer.backup(0).exists(), "the line is in two files"
    assert search.find_line() == "login: now"
    search.close()


def test_no_file_stays_open_at_the_end_of_the_log(writer: Writer) -> None:
    writer.write(text(250))
    reader = LogReader(writer.log)

    def open_files() -> set[str]:
        links = (os.readlink(path) for path in Path("/proc/self/fd").iterdir() if path.is_symlink())
        return {link for link in links if link.startswith(str(writer.log.parent))}

    assert reader.read() == writer.written[:100]
    assert open_files() == {str(writer.backup(1))}
    assert read_all(reader) == writer.written[100:]
    assert open_files() == set()
    writer.write(b"more")
    assert reader.read() == b"more"
    assert open_files() == {str(writer.log)}
    reader.close()
    reader.close()
    assert open_files() == set()
