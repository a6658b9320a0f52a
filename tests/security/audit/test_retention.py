"""After old audit files are removed, the chain verifies both with and without its archive."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from structlog.stdlib import PositionalArgumentsFormatter
from structlog.testing import capture_logs
from structlog.typing import EventDict

from blixard.model.audit import AuditEvent
from blixard.model.errors import BlixardError, Code
from blixard.security.audit.files import ChainFiles, chain_paths, read, verify
from blixard.security.audit.retention import ChainStart, first_sequence, read_start

ROTATE, KEEP = 1200, 2500


def open_chain(directory: Path) -> ChainFiles:
    chain = ChainFiles(directory, "c", rotate_bytes=ROTATE, keep_bytes=KEEP)
    chain.open()
    return chain


def write(directory: Path, first: int, last: int) -> None:
    chain = open_chain(directory)
    for number in range(first, last + 1):
        chain.append([AuditEvent(chain="c", resource=f"vm/{number}", index=number)], number)


def numbers(directory: Path, *archives: Path) -> list[int]:
    return [event.sequence for event in read(directory, "c", archives)]


@pytest.fixture
def archive(tmp_path: Path) -> Path:
    """A copy of the chain's files from before any were removed."""
    directory = tmp_path / "audit"
    directory.mkdir()
    write(directory, 1, 6)
    assert first_sequence(chain_paths(directory, "c")[0]) == 1
    shutil.copytree(directory, tmp_path / "archive")
    return tmp_path / "archive"


@pytest.fixture
def directory(archive: Path) -> Path:
    directory = archive.parent / "audit"
    write(directory, 7, 30)
    return directory


def test_retained_files_are_bounded_and_verify(directory: Path) -> None:
    paths = chain_paths(directory, "c")
    sizes = [path.stat().st_size for path in paths]
    assert sum(sizes) <= KEEP + 2 * ROTATE
    assert sorted(directory.glob("c-*")) == paths
    kept = numbers(directory)
    assert kept == list(range(first_sequence(paths[0]), 31))
    found = verify(directory, "c")
    assert (found.first_sequence, found.sequence, found.problem) == (kept[0], 30, "")
    assert kept[0] > 1


def test_writing_continues_after_a_restart(directory: Path) -> None:
    write(directory, 31, 60)
    assert verify(directory, "c").problem == ""
    assert numbers(directory)[-1] == 60


def test_archives_restore_the_complete_chain(
    directory: Path, archive: Path, tmp_path: Path
) -> None:
    assert "was expected" in verify(directory, "c", [archive]).problem, "the archive leaves a gap"
    # Rebuild the files that a second archive would have copied before their removal.
    second = tmp_path / "second"
    second.mkdir()
    rebuilt = tmp_path / "whole"
    rebuilt.mkdir()
    chain = ChainFiles(rebuilt, "c", rotate_bytes=ROTATE)
    chain.open()
    for number in range(1, 31):
        chain.append([AuditEvent(chain="c", resource=f"vm/{number}", index=number)], number)
    for path in chain_paths(rebuilt, "c"):
        shutil.copy(path, second)
    found = verify(directory, "c", [archive, second])
    assert (found.first_sequence, found.sequence, found.problem) == (1, 30, "")
    assert numbers(directory, archive, second) == list(range(1, 31))
    edited = chain_paths(second, "c")[1]
    edited.write_bytes(edited.read_bytes().replace(b"vm/", b"VM/", 1))
    assert edited.name in verify(directory, "c", [second]).problem


def test_leftover_file_before_the_chain_start_is_ignored(directory: Path, archive: Path) -> None:
    before = numbers(directory)
    shutil.copy(archive / chain_paths(archive, "c")[0].name, directory)
    assert numbers(directory) == before
    assert verify(directory, "c").problem == ""
    open_chain(directory)


def test_forged_start_is_detected(directory: Path) -> None:
    start = directory / "c.start"
    chain_paths(directory, "c")[0].unlink()
    assert "was expected" in verify(directory, "c").problem
    start.write_text('{"sequence":3,"hash":"00"}')
    assert verify(directory, "c").problem
    start.write_text("{")
    with pytest.raises(BlixardError) as caught:
        verify(directory, "c")
    assert caught.value.code is Code.FAILED_PRECONDITION


def messages(logs: list[EventDict], level: str) -> str:
    return "\n".join(entry["event"] for entry in logs if entry["log_level"] == level)


def test_broken_file_is_kept_and_an_error_is_logged(archive: Path) -> None:
    directory = archive.parent / "audit"
    first = chain_paths(directory, "c")[0]
    first.write_bytes(first.read_bytes().replace(b"vm/", b"VM/"))
    with capture_logs([PositionalArgumentsFormatter()]) as logs:
        write(directory, 7, 30)
    assert first.exists()
    assert "failed to remove the oldest audit records of c" in messages(logs, "error")
    assert first.name in verify(directory, "c").problem


def test_without_a_limit_nothing_is_removed(tmp_path: Path) -> None:
    chain = ChainFiles(tmp_path, "c", rotate_bytes=ROTATE)
    chain.open()
    for number in range(1, 31):
        chain.append([AuditEvent(chain="c", index=number)], number)
    assert numbers(tmp_path) == list(range(1, 31))
    assert read_start(tmp_path, "c") == ChainStart()


def test_removal_is_logged(archive: Path) -> None:
    directory = archive.parent / "audit"
    with capture_logs([PositionalArgumentsFormatter()]) as logs:
        write(directory, 7, 30)
    start = read_start(directory, "c")
    assert f"c up to record {start.sequence}, hash {start.hash}" in messages(logs, "warning")
