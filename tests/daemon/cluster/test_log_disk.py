"""``consensus.log_dir`` moves the Raft log without losing an entry, and refuses unusable disks."""

from __future__ import annotations

import errno
import os
import tempfile
from collections.abc import Iterator
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest

from blixard.consensus.core.messages import Entry, EntryKind, HardState
from blixard.consensus.storage.raft.store import RaftStore
from blixard.daemon.cluster import log_disk
from blixard.daemon.cluster.bootstrap import open_log
from blixard.model.errors import BlixardError


class Crash(BaseException):
    """Stands for kill -9."""


@pytest.fixture
def host() -> Iterator[Path]:
    """A directory outside /dev/shm, where scripts/test puts `tmp_path`."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        yield Path(directory)


@pytest.fixture
def memory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        yield Path(directory)


@pytest.fixture
def disk(memory: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A second file system that needs no privileges."""
    monkeypatch.setattr(log_disk, "_VOLATILE_FILE_SYSTEMS", ())
    return memory


def append(data_dir: Path, log_dir: Path | None) -> int:
    """Start, vote in a new term and add an entry. Return the number of entries."""
    with closing(open_log(data_dir, log_dir)) as store:
        state, last = store.initial_state()[0], store.last_index()
        assert last == store.first_index() - 1 or state.vote == 7
        entry = Entry(state.term + 1, last + 1, EntryKind.NORMAL, b"x")
        store.save(HardState(entry.term, 7, state.commit), [entry], must_sync=True)
        return entry.index - store.first_index() + 1


def test_log_moves_to_a_disk_to_another_directory_and_back(host: Path, disk: Path) -> None:
    (first := disk / "first").mkdir()
    (second := disk / "second disk").mkdir()
    for number, log_dir in enumerate((None, first, first, second, None), 1):
        assert append(host, log_dir) == number
        (segment,) = (*disk.rglob("*.log"), *(host / "raft").glob("entries*/*.log"))[:1]
        assert segment.is_relative_to(log_dir or host)
        assert log_disk.locate_log(host / "raft").directory == str(segment.parent)
    assert not any(disk.glob("*/*"))


@pytest.mark.parametrize("is_moving_back", [False, True])
@pytest.mark.parametrize("is_setting_undone", [False, True])
def test_crash_at_any_step_of_a_move_loses_nothing(
    host: Path,
    disk: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_moving_back: bool,
    is_setting_undone: bool,
) -> None:
    for step in count():
        (log_dir := disk / str(step)).mkdir()
        data_dir, calls = host / str(step), count()
        source, target = (log_dir, None) if is_moving_back else (None, log_dir)
        append(data_dir, source)

        def crash_or_call(real, calls=calls, step=step):
            def call(*args, **kwargs):
                if next(calls) >= step:
                    raise Crash
                return real(*args, **kwargs)

            return call

        with monkeypatch.context() as patch:
            for name in ("fsync", "rename", "replace", "symlink", "mkdir", "unlink", "rmdir"):
                patch.setattr(os, name, crash_or_call(getattr(os, name)))
            try:
                log_disk.place_log(data_dir / "raft", target)
            except Crash:
                pass
            else:
                break
        final = source if is_setting_undone else target
        assert append(data_dir, final) == 2
        assert [path.name for path in (data_dir / "raft").glob("entries*")] == ["entries"]
        assert len(list(log_dir.iterdir())) == (final is not None)
    assert step > 5


def test_unmounted_disk_is_refused_whatever_the_setting(host: Path, disk: Path) -> None:
    append(host, disk)
    (segments,) = disk.iterdir()
    hidden = segments.rename(disk / "unmounted")
    for log_dir in (disk, None):
        with pytest.raises(BlixardError, match=f"mount the disk that holds {disk}"):
            open_log(host, log_dir)
    with pytest.raises(BlixardError, match="mount the disk"):  # as a recovery opens the log
        RaftStore.open(host / "raft")
    hidden.rename(segments)
    assert append(host, disk) == 2


def test_unusable_directory_is_refused_and_the_log_stays(host: Path, memory: Path) -> None:
    append(host, None)
    (host / "mount point").mkdir()
    for log_dir, cause in {
        host / "missing": "does not exist",
        host / "mount point": "same file system",
        memory: "a reboot would erase",
    }.items():
        with pytest.raises(BlixardError, match=cause):
            open_log(host, log_dir)
    assert append(host, None) == 2


def test_full_disk_leaves_the_log_in_place(
    host: Path, disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> int:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    append(host, None)
    with monkeypatch.context() as patch, pytest.raises(BlixardError, match="No space left"):
        patch.setattr("blixard.consensus.storage.raft.relocation.write_all", fail)
        open_log(host, disk)
    assert not any(disk.iterdir())
    assert append(host, None) == 2
