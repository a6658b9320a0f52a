# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Reads the files of the source VM. Every file is opened read-only."""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import socket
import stat
import struct
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Callable, Iterator

from hypervisors import SourceError, VmFile, run
from sparse_nbd import Read, SparseFilter

_STATE_BYTES_MAX = 16 << 20
_HASHED_BYTES = 4 << 20
_FLOCK = struct.Struct("hhqqi4x")
_F_OFD_GETLK, _F_OFD_SETLK = 36, 37
# QEMU announces that it writes to an image, or tolerates no writer, with a shared lock on one of these bytes.
_WRITER_BYTE, _NO_WRITERS_BYTE = 101, 201


def virtual_size(label: str, file: VmFile) -> int:
    """Return a file's size as the guest sees it, and check that its backing chain can be opened."""
    if not file.path.startswith("/"):
        raise SourceError(f"disk {label} is neither a file nor a block device: move it to local storage first")
    return _chain(file)[0]["virtual-size"]


def allocated_size(file: VmFile) -> int:
    """Return the space that a disk and its backing files use, or 0 for a block device."""
    chain = _chain(file)
    return min(chain[0]["virtual-size"], sum(image.get("actual-size", 0) for image in chain))


def read_state(label: str, file: VmFile) -> bytes:
    """Return UEFI variables or TPM state."""
    if virtual_size(label, file) > _STATE_BYTES_MAX:
        raise SourceError(f"{label} is too large for UEFI variables or TPM state: {file.path}")
    if file.format == "raw":
        return Path(file.path).read_bytes()
    with TemporaryDirectory() as directory:
        run("qemu-img", "convert", "--force-share", "-f", file.format, "-O", "raw", file.path, f"{directory}/raw")
        return Path(directory, "raw").read_bytes()


def fingerprint(file: VmFile) -> str:
    """Return a value that reveals a change of a disk without reading all of it.

    A block device has no modification time, so only a change of its size or its first bytes shows.
    """
    with open(file.path, "rb") as disk:
        status = os.fstat(disk.fileno())
        is_device = stat.S_ISBLK(status.st_mode)
        if is_device:  # the guest may have written past the page cache
            os.posix_fadvise(disk.fileno(), 0, _HASHED_BYTES, os.POSIX_FADV_DONTNEED)
        digest = hashlib.sha256(disk.read(_HASHED_BYTES)).hexdigest()
        return f"{disk.seek(0, os.SEEK_END)} {0 if is_device else status.st_mtime_ns} {digest}"


@contextmanager
def without_writers(file: VmFile) -> Iterator[None]:
    """Keep QEMU from opening a disk for writing. qemu-nbd does that only for formats other than raw."""
    with open(file.path, "rb") as disk:
        fcntl.fcntl(disk, _F_OFD_SETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, _NO_WRITERS_BYTE, 1, 0))
        found = fcntl.fcntl(disk, _F_OFD_GETLK, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, _WRITER_BYTE, 1, 0))
        if _FLOCK.unpack(found)[0] != fcntl.F_UNLCK:
            raise SourceError(f"another program has opened {file.path} for writing")
        yield


@contextmanager
def nbd_export(file: VmFile) -> Iterator[socket.socket]:
    """Yield a connection to a read-only qemu-nbd that no other user can reach."""
    with TemporaryDirectory() as directory, TemporaryFile() as log, socket.socket(socket.AF_UNIX) as connection:
        path = f"{directory}/nbd"
        command = ["qemu-nbd", "--read-only", "--format", file.format, "--socket", path, file.path]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as server:
            try:
                while connection.connect_ex(path) and server.poll() is None:
                    time.sleep(0.01)  # qemu-nbd reports that it listens only if it detaches
                if not _has_greeting(connection):
                    server.wait()
                    log.seek(0)
                    raise SourceError(log.read().decode(errors="replace").strip())
                yield connection
            finally:
                server.kill()


def relay(connection: socket.socket, is_allowed: Callable[[], bool]) -> None:
    """Connect the standard streams to `connection`, until one side closes or `is_allowed` returns False."""
    closed = threading.Event()

    def forward(source: int, target: int, messages: Callable[[Read], Iterator[bytes]]) -> None:
        with suppress(OSError, EOFError):
            for data in messages(lambda count: _read_exactly(source, count)):
                remaining = memoryview(data)
                while remaining:
                    written = os.write(target, remaining)
                    remaining = remaining[written:]
        closed.set()

    sparse = SparseFilter()
    for ends in ((0, connection.fileno(), sparse.requests), (connection.fileno(), 1, sparse.replies)):
        threading.Thread(target=forward, args=ends, daemon=True).start()
    while is_allowed() and not closed.wait(0.5):
        pass


def _read_exactly(source: int, count: int) -> bytes:
    parts = []
    while count:
        parts.append(os.read(source, count))
        if not parts[-1]:
            raise EOFError
        count -= len(parts[-1])
    return b"".join(parts)


def _chain(file: VmFile) -> list[dict]:
    options = ("--force-share", "--backing-chain", "--output=json")
    return json.loads(run("qemu-img", "info", *options, "-f", file.format, file.path))


def _has_greeting(connection: socket.socket) -> bool:
    try:
        return bool(connection.recv(1, socket.MSG_PEEK))
    except OSError:
        return False
