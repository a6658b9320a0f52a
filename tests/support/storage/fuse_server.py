"""The FUSE server behind `tests.support.storage.fuse_mount`.

python -m tests.support.storage.fuse_server BACKING MOUNT FAULTS [GID]
"""

from __future__ import annotations

import errno
import os
import signal
import sys
from pathlib import Path
from typing import Any

import mfusepy

_STAT = ("st_mode", "st_size", "st_nlink", "st_uid", "st_gid")
_STATFS = ("f_bsize", "f_frsize", "f_blocks", "f_bfree", "f_bavail", "f_namemax")


class Passthrough:
    """Mirrors a directory. The files in `faults` select the faults to inject."""

    use_ns = True

    def __init__(self, backing: Path, faults: Path) -> None:
        self._backing, self._faults = backing, faults

    def init(self, path: str) -> None:
        os.write(sys.stdout.fileno(), b"mounted\n")

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        facts = self._backing_path(path).lstat()
        return {name: getattr(facts, name) for name in _STAT} | {"st_mtime": facts.st_mtime_ns}

    def statfs(self, path: str) -> dict[str, int]:
        facts = os.statvfs(self._backing)
        return {name: getattr(facts, name) for name in _STATFS}

    def chmod(self, path: str, mode: int) -> None:
        self._backing_path(path).chmod(mode)

    def readdir(self, path: str, fh: int) -> list[str]:
        return [".", "..", *(entry.name for entry in self._backing_path(path).iterdir())]

    def mkdir(self, path: str, mode: int) -> None:
        self._backing_path(path).mkdir(mode)

    def rmdir(self, path: str) -> None:
        self._backing_path(path).rmdir()

    def unlink(self, path: str) -> None:
        self._backing_path(path).unlink()

    def rename(self, old: str, new: str) -> None:
        self._backing_path(old).rename(self._backing_path(new))

    def utimens(self, path: str, times: object = None) -> None:
        os.utime(self._backing_path(path))

    def create(self, path: str, mode: int, fi: object = None) -> int:
        return os.open(self._backing_path(path), os.O_RDWR | os.O_CREAT, mode)

    def open(self, path: str, flags: int) -> int:
        return os.open(self._backing_path(path), flags)

    def flush(self, path: str, fh: int) -> None:
        """Do nothing. Without this method, the kernel would stop sending FLUSH on close."""

    def release(self, path: str, fh: int) -> None:
        os.close(fh)

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        self._hang_if_requested("read")
        rule = self._faults / "eio"
        if rule.exists():
            part, count = rule.read_text().split()
            if (self._faults / "outage").exists() or (part in path and int(count)):
                rule.write_text(f"{part} {int(count) - 1}")
                if (self._faults / "then-outage").exists():
                    (self._faults / "outage").touch()
                raise OSError(errno.EIO, os.strerror(errno.EIO))
        return os.pread(fh, size, offset)

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        self._hang_if_requested("write")
        return os.pwrite(fh, data, offset)

    def _hang_if_requested(self, operation: str) -> None:
        rule = self._faults / f"hang-at-{operation}"
        if rule.exists():
            rule.unlink()
            os.write(sys.stdout.fileno(), b"hung\n")
            signal.raise_signal(signal.SIGSTOP)

    def _backing_path(self, path: str) -> Path:
        return self._backing / path.lstrip("/")


if __name__ == "__main__":
    backing, mount, faults, *group = sys.argv[1:]
    if group:
        os.setgid(int(group[0]))
    files = Passthrough(Path(backing), Path(faults))
    mfusepy.FUSE(files, mount, foreground=True, nothreads=True, direct_io=True)
