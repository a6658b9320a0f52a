"""Atomic file replacement, and classification of write errors."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from blixard.consensus.storage.durable import (
    atomic_write,
    sync_data,
    sync_directory_entries,
    translate_write_errors,
)
from blixard.consensus.storage.files import StorageError, write_all
from blixard.model.errors import BlixardError, Code


def fail(number: int) -> object:
    def call(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    return call


def publish(path: Path, content: bytes) -> None:
    with atomic_write(path) as fd:
        write_all(fd, content)


def test_file_is_synced_and_then_replaced_atomically(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "file"
    publish(path, b"old")
    steps: list[str] = []
    for name in ("write", "fsync", "replace"):
        real = getattr(os, name)

        def call(*args: object, _real: object = real, _name: str = name, **rest: object) -> object:
            steps.append(_name)
            return _real(*args, **rest)  # type: ignore[operator]

        monkeypatch.setattr(os, name, call)
    publish(path, b"new")
    assert steps == ["write", "fsync", "replace", "fsync"]
    assert path.read_bytes() == b"new"


@pytest.mark.parametrize("step", ["write", "fsync", "replace"])
@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EIO])
def test_failed_write_keeps_the_old_file_and_leaves_no_temporary_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str, number: int
) -> None:
    publish(tmp_path / "file", b"old")
    with monkeypatch.context() as planted:
        planted.setattr(os, step, fail(number))
        fatal = step == "fsync" and number == errno.EIO
        with pytest.raises(StorageError if fatal else OSError):
            publish(tmp_path / "file", b"new")
    assert [(path.name, path.read_bytes()) for path in tmp_path.iterdir()] == [("file", b"old")]


def test_full_disk_is_distinguished_from_a_failed_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fd = os.open(tmp_path / "file", os.O_CREAT | os.O_WRONLY)
    monkeypatch.setattr(os, "fdatasync", fail(errno.ENOSPC))
    with pytest.raises(OSError, match="No space"):
        sync_data(fd, tmp_path / "file")
    monkeypatch.setattr(os, "fdatasync", fail(errno.EIO))
    with pytest.raises(StorageError, match=r"file: failed to sync: .*Input/output"):
        sync_data(fd, tmp_path / "file")
    monkeypatch.setattr(os, "fsync", fail(errno.EIO))
    with pytest.raises(StorageError):
        sync_directory_entries(tmp_path)
    os.close(fd)


@pytest.mark.parametrize(
    ("number", "message"), [(errno.EDQUOT, "no space"), (errno.EMFILE, "Too many")]
)
def test_retryable_errors_become_unavailable(tmp_path: Path, number: int, message: str) -> None:
    with pytest.raises(BlixardError, match=message) as caught, translate_write_errors(tmp_path):
        raise OSError(number, os.strerror(number))
    assert caught.value.code is Code.UNAVAILABLE
    assert caught.value.retry_after is not None


def test_storage_error_is_not_translated(tmp_path: Path) -> None:
    with pytest.raises(StorageError), translate_write_errors(tmp_path):
        raise StorageError("gone")
