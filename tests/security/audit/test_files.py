"""The files of an audit chain: appending, crash recovery and tamper detection."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from blixard.model.audit import AuditEvent
from blixard.model.errors import BlixardError, Code
from blixard.security.audit.chain import BrokenChain
from blixard.security.audit.files import ChainFiles, chain_paths, read, read_from, read_head, verify

ROTATE = 1200  # three records per file


def event(number: int) -> AuditEvent:
    return AuditEvent(
        chain="c",
        at_ms=number,
        principal="unix:root (admin)",
        resource=f"vm/{number}",
        index=number,
    )


def open_chain(directory: Path, rotate_bytes: int = ROTATE) -> ChainFiles:
    chain = ChainFiles(directory, "c", rotate_bytes=rotate_bytes)
    chain.open()
    return chain


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """A chain of ten records in several files."""
    chain = open_chain(tmp_path)
    for number in range(1, 11):
        chain.append([event(number)], number)
    assert len(chain_paths(tmp_path, "c")) >= 3
    return tmp_path


def resources(directory: Path) -> list[str]:
    return [record.resource for record in read(directory, "c")]


def expected_resources(count: int) -> list[str]:
    return [f"vm/{number}" for number in range(1, count + 1)]


def test_chain_across_several_files_verifies(directory: Path) -> None:
    assert resources(directory) == expected_resources(10)
    found = verify(directory, "c")
    assert (found.sequence, found.problem) == (10, "")
    head = read_head(directory, "c")
    assert head is not None and (head.hash, head.index) == (found.hash, 10)
    files = [*directory.iterdir()]
    assert {path.stat().st_mode & 0o777 for path in files} == {0o600}


@pytest.mark.parametrize("index", range(1, 13))
def test_reading_can_start_at_any_log_index(directory: Path, index: int) -> None:
    with chain_paths(directory, "c")[-1].open("ab") as newest:
        newest.write(b"half a line")
    found = [record.resource for record in read_from(directory, "c", index)]
    assert found == expected_resources(10)[index - 1 :]


def test_reading_from_an_index_verifies_only_the_later_records(tmp_path: Path) -> None:
    open_chain(tmp_path).append([event(number) for number in range(2, 200, 2)], 200)
    (path,) = chain_paths(tmp_path, "c")
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join(lines[:10] + lines[11:]))
    assert [record.index for record in read_from(tmp_path, "c", 195)] == [196, 198]
    with pytest.raises(BrokenChain, match="where record 11 was expected"):
        list(read_from(tmp_path, "c", 5))


def test_reopened_chain_continues_after_its_last_record(directory: Path) -> None:
    chain = open_chain(directory)
    assert chain.index == 10
    chain.append([event(11), event(12)], 20)
    assert resources(directory) == expected_resources(12)
    assert open_chain(directory).index == 20
    assert verify(directory, "c").problem == ""


def test_empty_chain_verifies(tmp_path: Path) -> None:
    open_chain(tmp_path)
    assert (verify(tmp_path, "c").sequence, verify(tmp_path, "c").problem) == (0, "")


Lines = list[bytes]


def edit(lines: Lines) -> None:
    lines[4] = lines[4].replace(b"root", b"toor")


def edit_with_its_hash(lines: Lines) -> None:
    import hashlib

    data = lines[4].partition(b" ")[2].rstrip(b"\n").replace(b"root", b"toor")
    lines[4] = hashlib.sha256(data).hexdigest().encode() + b" " + data + b"\n"


def delete(lines: Lines) -> None:
    del lines[4]


def swap(lines: Lines) -> None:
    lines[4], lines[5] = lines[5], lines[4]


def insert(lines: Lines) -> None:
    lines.insert(4, lines[3])


def truncate(lines: Lines) -> None:
    del lines[8:]


def garbage(lines: Lines) -> None:
    lines[4] = b"\xff\x00 nonsense\n"


def delete_first(lines: Lines) -> None:
    del lines[0]


@pytest.mark.parametrize(
    ("tamper", "expected"),
    [
        (edit, "does not match its hash"),
        (edit_with_its_hash, "record 6 does not contain the hash of the previous record"),
        (delete, "found record 6 where record 5 was expected"),
        (swap, "found record 6 where record 5 was expected"),
        (insert, "found record 4 where record 5 was expected"),
        (truncate, "record 9 is missing"),
        (garbage, "does not match its hash"),
        (delete_first, "found record 2 where record 1 was expected"),
    ],
)
@pytest.mark.parametrize("rotate_bytes", [ROTATE, 10**6])
def test_tampering_is_detected_and_the_first_broken_record_is_named(
    tmp_path: Path, tamper: Callable[[Lines], None], expected: str, rotate_bytes: int
) -> None:
    chain = open_chain(tmp_path, rotate_bytes)
    for number in range(1, 11):
        chain.append([event(number)], number)
    paths = chain_paths(tmp_path, "c")
    sizes = [len(path.read_bytes().splitlines()) for path in paths]
    lines = [line for path in paths for line in path.read_bytes().splitlines(keepends=True)]
    tamper(lines)
    for path, size in zip(paths[:-1], sizes, strict=False):
        path.write_bytes(b"".join(lines[:size]))
        del lines[:size]
    paths[-1].write_bytes(b"".join(lines))
    problem = verify(tmp_path, "c").problem
    assert expected in problem
    if tamper not in (truncate,):
        assert "line" in problem and ".jsonl" in problem


def test_missing_file_is_detected(directory: Path) -> None:
    paths = chain_paths(directory, "c")
    paths[1].unlink()
    assert "where record 5 was expected" in verify(directory, "c").problem
    for path in paths[2:]:
        path.unlink()
    assert (
        "record 5 is missing: the chain was truncated; it had 10" in verify(directory, "c").problem
    )


def test_missing_head_is_detected(directory: Path) -> None:
    (directory / "c.head").unlink()
    assert "c.head is missing" in verify(directory, "c").problem
    with pytest.raises(BlixardError, match=r"c\.head is missing"):
        open_chain(directory)


def test_substituted_chain_of_the_same_length_is_detected(directory: Path, tmp_path: Path) -> None:
    for path in chain_paths(directory, "c"):
        path.unlink()
    head = (directory / "c.head").read_bytes()
    (directory / "c.head").unlink()
    chain = open_chain(directory)
    for number in range(11, 21):
        chain.append([event(number)], number)
    (directory / "c.head").write_bytes(head)
    assert "record 10 does not match the hash in c.head" in verify(directory, "c").problem


def test_truncated_chain_is_not_continued(directory: Path) -> None:
    chain_paths(directory, "c")[-1].unlink()
    with pytest.raises(BlixardError, match=r"ends at record \d of 10") as caught:
        open_chain(directory)
    assert caught.value.code is Code.FAILED_PRECONDITION


@pytest.mark.parametrize("cut", [1, 50, 200])
def test_record_torn_by_a_crash_is_written_again(directory: Path, cut: int) -> None:
    """Lines are synced before the head, so a crash can leave extra lines or a partial line."""
    head = (directory / "c.head").read_bytes()
    chain = open_chain(directory, 10**6)
    chain.append([event(11)], 11)
    last = chain_paths(directory, "c")[-1]
    (directory / "c.head").write_bytes(head)
    assert open_chain(directory).index == 11  # a complete extra line is kept
    last.write_bytes(last.read_bytes()[:-cut])
    assert resources(directory) == expected_resources(10)
    chain = open_chain(directory, 10**6)
    assert chain.index == 10
    chain.append([event(11)], 11)
    assert resources(directory) == expected_resources(11)
    assert verify(directory, "c").problem == ""


@pytest.mark.parametrize("step", ["write", "fsync"])
def test_full_disk_leaves_the_chain_unchanged(
    directory: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    chain = open_chain(directory, 10**6)
    real = os.write

    def full(descriptor: int, data: bytes = b"") -> int:
        if step == "write" and len(data) > 10:
            return real(descriptor, data[:10])  # a partial write
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(os, step, full)
        with pytest.raises(OSError, match="No space"):
            chain.append([event(99)], 99)
    assert chain.index == 10
    chain.append([event(11)], 11)
    assert resources(directory) == expected_resources(11)
    assert verify(directory, "c").problem == ""


def test_reading_stops_at_the_first_broken_record(directory: Path) -> None:
    path = chain_paths(directory, "c")[0]
    path.write_bytes(path.read_bytes().replace(b"vm/2", b"vm/9"))
    events = read(directory, "c")
    assert next(events).resource == "vm/1"
    with pytest.raises(BrokenChain, match=r"line 2: the line does not match"):
        next(events)
