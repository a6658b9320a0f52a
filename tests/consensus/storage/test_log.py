"""The log directory: appending, rotation, trimming, recovery and corruption."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.log import Log
from blixard.consensus.storage.record import RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES
from blixard.model.errors import BlixardError, Code


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / "data" / "log"


def payloads(log: Log, after: int = 0) -> list[bytes]:
    return [entry.payload for entry in log.entries(after)]


def fill(directory: Path, *, batches: int, segment_bytes: int = 100) -> list[bytes]:
    """Write two entries a batch; with the default size each segment holds one batch."""
    log = Log.open(directory, segment_bytes=segment_bytes)
    written: list[bytes] = []
    for number in range(batches):
        batch = [f"entry-{number}-{part}".encode() for part in "ab"]
        log.append(batch)
        written += batch
    log.close()
    return written


def segments(directory: Path) -> list[Path]:
    return sorted(directory.glob("*.log"))


def flip(path: Path, offset: int) -> None:
    content = bytearray(path.read_bytes())
    content[offset] ^= 0x10
    path.write_bytes(content)


def test_a_new_log_is_empty_and_private(directory: Path) -> None:
    log = Log.open(directory)
    assert (log.first_index, log.last_index, payloads(log)) == (1, 0, [])
    assert directory.stat().st_mode & 0o777 == 0o700
    assert segments(directory)[0].stat().st_mode & 0o777 == 0o600
    log.close()


def test_entries_survive_reopening_in_order(directory: Path) -> None:
    log = Log.open(directory)
    assert log.append([b"one", b"", b"three"]) == 3
    assert log.append([b"four"]) == 4
    log.close()
    log = Log.open(directory)
    assert payloads(log) == [b"one", b"", b"three", b"four"]
    assert [entry.index for entry in log.entries(2)] == [3, 4]
    assert log.append([b"five"]) == 5
    log.close()
    log = Log.open(directory)
    assert payloads(log, 3) == [b"four", b"five"]
    log.close()


def test_append_is_one_write_and_one_sync(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = Log.open(directory)
    steps: list[tuple[str, str]] = []
    real_write, real_sync = os.write, os.fdatasync

    def write(fd: int, data: bytes) -> int:
        steps.append(("write", os.readlink(f"/proc/self/fd/{fd}")))
        return real_write(fd, data)

    def sync(fd: int) -> None:
        steps.append(("sync", os.readlink(f"/proc/self/fd/{fd}")))
        real_sync(fd)

    monkeypatch.setattr(os, "write", write)
    monkeypatch.setattr(os, "fdatasync", sync)
    log.append([b"x"] * 50)
    path = str(segments(directory)[0])
    assert steps == [("write", path), ("sync", path)]
    log.close()


def test_a_short_write_is_continued(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = Log.open(directory)
    real = os.write
    monkeypatch.setattr(os, "write", lambda fd, data: real(fd, bytes(data)[:7]))
    log.append([b"a payload longer than seven bytes"])
    log.close()
    assert payloads(Log.open(directory)) == [b"a payload longer than seven bytes"]


def test_segments_rotate_and_trim_by_whole_segments(directory: Path) -> None:
    written = fill(directory, batches=4)
    assert [path.stem.lstrip("0") for path in segments(directory)] == ["1", "3", "5", "7"]
    log = Log.open(directory, segment_bytes=100)
    assert payloads(log) == written
    log.trim(through=3)
    assert log.first_index == 3
    assert payloads(log) == written[2:]
    log.trim(through=99)
    assert (log.first_index, log.last_index) == (7, 8)
    assert log.append([b"more"]) == 9
    log.close()
    log = Log.open(directory)
    assert payloads(log) == [*written[6:], b"more"]
    log.close()


@pytest.mark.parametrize("lost", [1, 5, RECORD_HEADER_BYTES + 3])
def test_torn_last_record_is_truncated_and_its_space_reused(directory: Path, lost: int) -> None:
    written = fill(directory, batches=2, segment_bytes=10_000)
    path = segments(directory)[0]
    os.truncate(path, path.stat().st_size - lost)
    log = Log.open(directory)
    assert payloads(log) == written[:3]
    assert log.append([b"again"]) == 4
    log.close()
    log = Log.open(directory)
    assert payloads(log) == [*written[:3], b"again"]
    log.close()


def test_corruption_before_a_later_write_is_rejected_and_left_unchanged(directory: Path) -> None:
    fill(directory, batches=3, segment_bytes=10_000)
    path = segments(directory)[0]
    offset = SEGMENT_HEADER_BYTES + RECORD_HEADER_BYTES + 2
    flip(path, offset)
    damaged = path.read_bytes()
    with pytest.raises(BlixardError) as caught:
        Log.open(directory)
    assert caught.value.code is Code.INTERNAL
    text = str(caught.value)
    assert str(path) in text
    assert f"offset {SEGMENT_HEADER_BYTES}" in text
    assert "backup" in text
    assert "recover" in text
    assert path.read_bytes() == damaged


@pytest.mark.parametrize("end", ["cut", "flipped", "zeros"])
def test_only_the_last_segment_may_be_torn(directory: Path, end: str) -> None:
    fill(directory, batches=3)
    path = segments(directory)[1]
    if end == "cut":
        os.truncate(path, path.stat().st_size - 1)
    elif end == "flipped":
        flip(path, path.stat().st_size - 1)
    else:
        path.write_bytes(path.read_bytes() + bytes(64))
    with pytest.raises(BlixardError, match="damaged") as caught:
        Log.open(directory)
    assert caught.value.code is Code.INTERNAL


def test_a_missing_segment_is_refused(directory: Path) -> None:
    fill(directory, batches=3)
    segments(directory)[1].unlink()
    with pytest.raises(BlixardError, match=r"starts at entry 5, but .* ends at entry 2"):
        Log.open(directory)


def test_a_renamed_segment_is_refused(directory: Path) -> None:
    fill(directory, batches=1)
    path = segments(directory)[0]
    path.rename(path.with_name("00000000000000000009.log"))
    with pytest.raises(BlixardError, match="gives 1 as the first entry"):
        Log.open(directory)


def test_foreign_file_is_reported(directory: Path) -> None:
    fill(directory, batches=1)
    (directory / "notes.log").write_text("hello")
    with pytest.raises(BlixardError, match=r"notes\.log is not a log segment"):
        Log.open(directory)


def test_leftover_of_an_interrupted_rotation_is_removed(directory: Path) -> None:
    written = fill(directory, batches=1)
    leftover = directory / "00000000000000000003.log.tmp"
    leftover.write_bytes(b"half a hea")
    log = Log.open(directory)
    assert not leftover.exists()
    assert payloads(log) == written
    log.close()


def failing(monkeypatch: pytest.MonkeyPatch, name: str, number: int, *, times: int = 1) -> None:
    """Make ``os.name`` fail with that errno for its next ``times`` calls."""
    real = getattr(os, name)
    left = [number] * times

    def call(*args: object) -> object:
        if left:
            raise OSError(left.pop(), os.strerror(number))
        return real(*args)

    monkeypatch.setattr(os, name, call)


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
@pytest.mark.parametrize("step", ["write", "fdatasync"])
def test_without_space_nothing_is_written(
    directory: Path, monkeypatch: pytest.MonkeyPatch, step: str, number: int
) -> None:
    log = Log.open(directory)
    log.append([b"kept"])
    failing(monkeypatch, step, number)
    with pytest.raises(BlixardError) as caught:
        log.append([b"refused", b"too"])
    assert caught.value.code is Code.UNAVAILABLE
    assert str(directory) in str(caught.value)
    assert log.append([b"after"]) == 2
    log.close()
    log = Log.open(directory)
    assert payloads(log) == [b"kept", b"after"]
    log.close()


def test_partial_write_on_a_full_disk_is_rolled_back(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Log.open(directory)
    log.append([b"kept"])
    size = segments(directory)[0].stat().st_size
    real = os.write
    lengths: Iterator[int] = iter([40])

    def write(fd: int, data: bytes) -> int:
        for length in lengths:
            return real(fd, bytes(data)[:length])
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "write", write)
    with pytest.raises(BlixardError):
        log.append([b"x" * 200])
    assert segments(directory)[0].stat().st_size == size
    log.close()


def test_failed_rollback_is_fatal(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = Log.open(directory)
    failing(monkeypatch, "write", errno.ENOSPC)
    failing(monkeypatch, "ftruncate", errno.EIO)
    with pytest.raises(StorageError, match="failed to roll back an append"):
        log.append([b"x"])
    log.close()


@pytest.mark.parametrize("step", ["write", "fdatasync"])
def test_any_other_failure_is_fatal_and_not_retried(
    directory: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    log = Log.open(directory)
    failing(monkeypatch, step, errno.EIO)
    with pytest.raises(StorageError, match="Input/output error"):
        log.append([b"x"])
    log.close()


def test_a_rotation_without_space_leaves_the_log_as_it_was(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Log.open(directory, segment_bytes=100)
    log.append([b"x" * 100])
    failing(monkeypatch, "write", errno.ENOSPC)
    with pytest.raises(BlixardError) as caught:
        log.append([b"refused"])
    assert caught.value.code is Code.UNAVAILABLE
    assert [path.name for path in directory.iterdir()] == [segments(directory)[0].name]
    assert log.append([b"after"]) == 2
    log.close()
    log = Log.open(directory)
    assert payloads(log, 1) == [b"after"]
    log.close()


def test_an_unsynced_tail_is_synced_before_it_is_used(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(directory, batches=1)
    synced: list[str] = []
    real = os.fsync

    def fsync(fd: int) -> None:
        synced.append(os.readlink(f"/proc/self/fd/{fd}"))
        real(fd)

    monkeypatch.setattr(os, "fsync", fsync)
    Log.open(directory).close()
    assert str(segments(directory)[-1]) in synced


def test_zeros_are_preallocated_and_overwritten(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Log.open(directory, zero_bytes=4096)
    path = segments(directory)[0]
    steps: list[str] = []
    for name in ("write", "fdatasync"):
        real = getattr(os, name)

        def call(*args: object, _real: object = real, _name: str = name) -> object:
            steps.append(_name)
            return _real(*args)  # type: ignore[operator]

        monkeypatch.setattr(os, name, call)
    lengths = set()
    for number in range(50):
        log.append([b"%d" % number * 10])
        lengths.add(path.stat().st_size)
    assert steps == ["write", "fdatasync"] * 50
    assert len(lengths) == 1, "the file grows once"
    log.append([b"x" * 10_000])
    assert path.stat().st_size == log.last_segment.size, "no zeros follow a large record"
    log.append([b"last"])
    assert path.stat().st_size == log.last_segment.size + 4096
    log.close()
    assert path.stat().st_size == log.last_segment.size
    log = Log.open(directory)
    assert payloads(log)[-2:] == [b"x" * 10_000, b"last"]
    log.close()


def test_preallocated_zeros_are_not_a_torn_write(directory: Path) -> None:
    log = Log.open(directory, zero_bytes=4096)
    log.append([b"one"])
    unclosed = segments(directory)[0].read_bytes()
    log.close()
    segments(directory)[0].write_bytes(unclosed)
    log = Log.open(directory, zero_bytes=4096)
    assert log.append([b"two"]) == 2
    log.close()
    log = Log.open(directory)
    assert payloads(log) == [b"one", b"two"]
    log.close()


def test_a_full_segment_has_no_zeros_at_its_end(directory: Path) -> None:
    log = Log.open(directory, segment_bytes=100, zero_bytes=4096)
    for number in range(4):
        log.append([b"%d" % number * 100])
    sizes = [path.stat().st_size for path in segments(directory)]
    assert len(set(sizes[:-1])) == 1
    assert sizes[-1] == sizes[0] + 4096
    log.close()
    log = Log.open(directory)
    assert len(payloads(log)) == 4
    log.close()


def test_preallocation_is_skipped_on_a_full_disk(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Log.open(directory, zero_bytes=4096)
    real = os.write

    def write(fd: int, data: bytes) -> int:
        if len(data) > 4096:
            raise OSError(errno.ENOSPC, "No space left on device")
        return real(fd, data)

    monkeypatch.setattr(os, "write", write)
    assert log.append([b"one"]) == 1
    assert log.append([b"two"]) == 2
    log.close()
