"""Runs the file operations that blixardd requests over one connection. Every function blocks.

This code runs in the IO process of a backup store, not in blixardd (the daemon).
"""

from __future__ import annotations

import errno
import os
import shutil
import socket
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from blixard.backups.cipher import Buffer
from blixard.backups.store_io import protocol
from blixard.backups.store_io.attached_file import write_parts
from blixard.backups.store_io.protocol import DisconnectedError, Operation, Reply, Request
from blixard.backups.store_io.task_runner import TASK_OPERATIONS, TaskRunner
from blixard.fileio.descriptors import SharedDescriptor, closing_fd
from blixard.fileio.sync import sync_directory

_WRITE_BYTES = 1 << 20
_WRITE_PARTS = 128
_CREATE_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_EXCL


def serve(connection: socket.socket) -> None:
    """Answer requests until the daemon closes the connection; then close its open files."""
    with closing(DirectoryJob()) as job, connection, suppress(DisconnectedError):
        while True:
            request, payload_bytes, descriptor = protocol.receive_request(connection)
            payload = _receive_payload(connection, payload_bytes)
            try:
                reply, data = job.execute(request, payload, descriptor)
            except DisconnectedError:
                raise
            except OSError as error:
                reply, data = Reply(errno=error.errno or errno.EIO), []
            # Discard any payload that a failed write has left unread. Otherwise those bytes would
            # be parsed as the next request.
            for _ in payload:
                pass
            protocol.send(connection, reply, data)


class DirectoryJob:
    """The open files and the tasks of one job on a directory."""

    def __init__(self) -> None:
        self._open_files: set[int] = set()
        self._tasks = TaskRunner(_DirectoryPacks())

    def execute(
        self, request: Request, payload: Iterator[bytes], descriptor: SharedDescriptor | None
    ) -> tuple[Reply, list[bytes]]:
        """Perform a request; return the reply and its data."""
        if request.operation in TASK_OPERATIONS:
            return self._tasks.execute(request, os.fsdecode(request.path), descriptor), []
        return _execute(request, payload, self._open_files)

    def close(self) -> None:
        """End the tasks, and close the files."""
        self._tasks.close()
        while self._open_files:
            with suppress(OSError):
                os.close(self._open_files.pop())


class _DirectoryPacks:
    def start_read(
        self, path: str, ranges: Sequence[tuple[int, int]]
    ) -> Callable[[], list[Buffer]]:
        return partial(_read_ranges, Path(path), ranges)

    def write_pack(self, path: str, parts: list[bytes], upload_options: Sequence[int]) -> None:
        with closing_fd(os.open(path, _CREATE_FLAGS, 0o600)) as fd:
            offset = 0
            while parts:
                offset += write_parts(fd, parts[:_WRITE_PARTS], offset)
                del parts[:_WRITE_PARTS]  # Free the memory now, because the sync can take long.
            os.fsync(fd)


def _receive_payload(connection: socket.socket, length: int) -> Iterator[bytes]:
    for offset in range(0, length, _WRITE_BYTES):
        yield protocol.receive_bytes(connection, min(_WRITE_BYTES, length - offset))


def _execute(
    request: Request, payload: Iterator[bytes], open_files: set[int]
) -> tuple[Reply, list[bytes]]:
    path = Path(os.fsdecode(request.path))
    match request.operation:
        case Operation.READ:
            data = [os.pread(request.handle, length, offset) for offset, length in request.ranges]
            return Reply([len(part) for part in data]), data
        case Operation.OPEN:
            return Reply(_open(path, open_files)), []
        case Operation.STAMPS:
            return Reply(names=[_stamp(request.path + b"/" + name) for name in request.names]), []
        case Operation.READ_STARTS:
            starts = [_start(path / os.fsdecode(name), *request.numbers) for name in request.names]
            return Reply([size for size, _ in starts], [start for _, start in starts]), []
        case Operation.CLOSE:
            open_files.remove(request.handle)
            os.close(request.handle)
        case Operation.PREFETCH:
            _prefetch(path, *request.ranges[0])
        case Operation.CREATE:
            _create(path, payload)
        case Operation.LIST | Operation.LSTAT | Operation.SIZES | Operation.FREE_BYTES:
            return _execute_query(request, path), []
        case _:
            _execute_change(request, path)
    return Reply(), []


def _execute_query(request: Request, path: Path) -> Reply:
    match request.operation:
        case Operation.LIST:
            return Reply(names=os.listdir(request.path))  # noqa: PTH208 - several times as fast
        case Operation.SIZES:
            return Reply([_size(request.path + b"/" + name) for name in request.names])
        case Operation.LSTAT:
            status = path.lstat()
            return Reply([status.st_size, int(status.st_mtime), status.st_mode])
        case _:
            space = os.statvfs(path)
            blocks = (space.f_bavail, space.f_blocks) if space.f_blocks else ()
            return Reply([count * space.f_frsize for count in blocks])


def _execute_change(request: Request, path: Path) -> None:
    match request.operation:
        case Operation.TOUCH:
            path.touch(mode=0o600)
        case Operation.MKDIR:
            path.mkdir(mode=0o700)
        case Operation.RENAME:
            path.rename(os.fsdecode(request.names[0]))
        case Operation.UNLINK:
            path.unlink()
        case Operation.REMOVE_TREE:
            shutil.rmtree(path, ignore_errors=True)
        case _:
            _sync(path)


def _size(path: bytes) -> int:
    try:
        return os.lstat(path).st_size
    except FileNotFoundError:
        return -1


def _stamp(path: bytes) -> bytes:
    try:
        status = os.lstat(path)
    except FileNotFoundError:
        return b""
    return b"%d/%d/%d" % (status.st_size, status.st_mtime_ns, status.st_ctime_ns)


def _start(path: Path, length: int) -> tuple[int, bytes]:
    with suppress(OSError):
        if opened := _open(path, set()):
            fd, size = opened
            try:
                return size, os.pread(fd, length, 0)
            finally:
                os.close(fd)
    return 0, b""


def _open(path: Path, open_files: set[int]) -> Sequence[int]:
    # Open only regular files. A symbolic link could lead to any file of the host, and reading a
    # named pipe could block forever.
    if not stat.S_ISREG(path.lstat().st_mode):
        return []
    fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    open_files.add(fd)
    return [fd, os.fstat(fd).st_size]


def _read_ranges(path: Path, ranges: Sequence[tuple[int, int]]) -> list[Buffer]:
    if not (opened := _open(path, set())):
        return [b""] * len(ranges)
    with closing_fd(opened[0]) as fd:
        # The ranges of a task are sorted, and lie within one span of `merge_ranges`.
        start = ranges[0][0]
        span = memoryview(os.pread(fd, sum(ranges[-1]) - start, start))
    return [span[offset - start : offset - start + length] for offset, length in ranges]


def _prefetch(path: Path, offset: int, length: int) -> None:
    if opened := _open(path, set()):
        with closing_fd(opened[0]) as fd:
            os.posix_fadvise(fd, offset, length, os.POSIX_FADV_WILLNEED)


def _create(path: Path, payload: Iterator[bytes]) -> None:
    fd = os.open(path, _CREATE_FLAGS, 0o600)
    with os.fdopen(fd, "wb", _WRITE_BYTES) as file:
        file.writelines(payload)
        file.flush()
        os.fsync(file.fileno())


def _sync(directory: Path) -> None:
    try:
        sync_directory(directory)
    except OSError as error:
        # Some file systems reject fsync on a directory, because they make its entries durable
        # immediately.
        if error.errno not in {errno.EINVAL, errno.ENOTSUP}:
            raise
