"""Stores the usage history of a node: ``usage/host.rings`` and ``usage/UUID.rings`` for each VM.

A file gets its full size when it is created, so the history keeps working when the disk fills up.
Files are never synced: a power loss costs the writes of the last half minute.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from blixard.model.requests.usage import GetLocalUsageReply, Usage, UsageRange
from blixard.usage import rings

HOST = "host"
"""The key ("subject") of the host's history. Every other subject is the UUID of a VM."""

_SUFFIX = ".rings"


class UsageHistory:
    """The history files in a node's data directory. Every method blocks, and may raise OSError."""

    def __init__(self, data_dir: Path) -> None:
        self._directory = data_dir / "usage"

    def add(self, subject: str, sample: Usage) -> None:
        """Add a sample to a subject's history, and create the file if necessary."""
        path, flags = self._path(subject), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC
        _convert_short_file(path)
        try:
            fd = os.open(path, flags, 0o600)
        except FileNotFoundError:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            fd = os.open(path, flags, 0o600)
        try:
            if (size := os.fstat(fd).st_size) < rings.FILE_BYTES:
                _allocate(fd, size)
            for offset, data in rings.writes_for(os.pread(fd, rings.OPEN_RECORDS_BYTES, 0), sample):
                os.pwrite(fd, data, offset)
        finally:
            os.close(fd)

    def read(
        self, subject: str, usage_range: UsageRange, *, now_ms: int, node: str
    ) -> GetLocalUsageReply:
        """Return a subject's points in a range; none if the subject has no history here."""
        try:
            content = rings.in_current_format(self._path(subject).read_bytes())
        except FileNotFoundError:
            return GetLocalUsageReply()
        return rings.read_range(content, usage_range, now_ms=now_ms, node=node)

    def vm_uuids(self) -> set[str]:
        """Return the VMs that have a history."""
        return {path.stem for path in self._directory.glob(f"*{_SUFFIX}")} - {HOST}

    def remove(self, subjects: Iterable[str]) -> None:
        """Remove the history of each subject."""
        for subject in subjects:
            self._path(subject).unlink(missing_ok=True)

    def _path(self, subject: str) -> Path:
        return self._directory / f"{subject}{_SUFFIX}"


def _convert_short_file(path: Path) -> None:
    """Replace a file of version 0.19.0 as a whole, so that a crash or a full disk keeps it."""
    try:
        if path.stat().st_size != rings.SHORT_FILE_BYTES:
            return
    except FileNotFoundError:
        return
    converted = path.with_name("converted.tmp")
    converted.touch(mode=0o600)
    with converted.open("wb") as file:
        file.write(rings.in_current_format(path.read_bytes()))
        file.flush()
        os.fsync(file.fileno())
    converted.replace(path)


def _allocate(fd: int, size: int) -> None:
    try:
        os.posix_fallocate(fd, 0, rings.FILE_BYTES)
    except OSError:
        # Undo a partial allocation, which would waste the disk's last free blocks.
        os.ftruncate(fd, size)
        raise
