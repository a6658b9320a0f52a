"""Power loss during the log's rare operations: rollback, truncation and trimming."""

from __future__ import annotations

import errno
import os
import random
import shutil
from pathlib import Path

import pytest

from blixard.consensus.storage.log import Log
from blixard.model.errors import BlixardError
from tests.support.storage.power_loss import CrashPoint, Disk


def images(crash_points: list[CrashPoint], scratch: Path, *, each: int) -> list[list[bytes]]:
    """Return the log's entries after a power loss, ``each`` times per crash point."""
    rng = random.Random(1)
    found = []
    for crash_point in crash_points:
        for _ in range(each):
            shutil.rmtree(scratch, ignore_errors=True)
            scratch.mkdir()
            for path, content in crash_point.image(rng).items():
                (scratch / path).write_bytes(content)
            log = Log.open(scratch)
            found.append([entry.payload for entry in log.entries(0)])
            log.close()
    return found


def test_append_rejected_on_a_full_disk_does_not_reappear(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = tmp_path / "log"
    disk = Disk(root, lambda: 0)
    full = False
    real = os.fdatasync

    def fdatasync(fd: int) -> None:
        if full:
            raise OSError(errno.ENOSPC, "No space left on device")
        real(fd)

    monkeypatch.setattr(os, "fdatasync", fdatasync)
    with disk.watch():
        log = Log.open(root)
        log.append([b"kept"])
        full = True
        with pytest.raises(BlixardError):
            log.append([b"refused"])
        refused = disk.final()
        log.close()
    assert images([refused], tmp_path / "image", each=100) == [[b"kept"]] * 100


def test_truncated_torn_write_does_not_reappear(tmp_path: Path) -> None:
    """The truncated segment is over the size limit, so the next append starts a new segment."""
    root = tmp_path / "log"
    disk = Disk(root, lambda: 0)
    with disk.watch():
        log = Log.open(root, segment_bytes=100)
        log.append([b"x" * 100])
        log.close()
        fd = os.open(next(root.glob("*.log")), os.O_WRONLY | os.O_APPEND)
        os.write(fd, b"half a record")
        os.fsync(fd)
        os.close(fd)
        log = Log.open(root, segment_bytes=100)
        log.append([b"next"])
        log.close()
    assert images([disk.final()], tmp_path / "image", each=50) == [[b"x" * 100, b"next"]] * 50


def test_a_trim_of_many_segments_leaves_no_gap(tmp_path: Path) -> None:
    root = tmp_path / "log"
    disk = Disk(root, lambda: 0)
    entries = [b"%d" % number * 100 for number in range(6)]
    with disk.watch():
        log = Log.open(root, segment_bytes=100)
        for entry in entries:
            log.append([entry])
        before = len(disk.crash_points)
        log.trim(through=5)
        log.close()
    for found in images(disk.crash_points[before:], tmp_path / "image", each=10):
        assert found
        assert found == entries[-len(found) :]
