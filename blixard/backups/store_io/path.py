"""Paths and open files of a backup store, as blixardd uses them. Every operation blocks.

A separate IO process makes the system calls, so the operations wait on a socket and never on the
store's mount. The operations raise the OSError that the system call raised in the IO process, or
`DisconnectedError` if that process has ended.
"""

from __future__ import annotations

import errno
import os
import socket
import stat
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import NamedTuple

from blixard.backups.packs import CorruptDataError
from blixard.backups.store_io import protocol
from blixard.backups.store_io.protocol import BucketError, Operation, Reply, Request
from blixard.backups.store_io.tasks import WritePack
from blixard.fileio.descriptors import SharedDescriptor
from blixard.fileio.nbd import NbdError

_READS = frozenset(
    {
        Operation.LIST,
        Operation.LSTAT,
        Operation.SIZES,
        Operation.STAMPS,
        Operation.READ_STARTS,
        Operation.FREE_BYTES,
        Operation.OPEN,
        Operation.READ,
        Operation.CLOSE,
        Operation.PREFETCH,
        Operation.FINISH_TASK,
        Operation.URL,
        Operation.TOLERATE_OUTAGES,
        Operation.LOCKS,
        Operation.RETENTIONS,
    }
)


def changes_store(request: Request) -> bool:
    """Return whether a request can change the store."""
    if request.task is not None:
        return isinstance(request.task, WritePack)
    return request.operation not in _READS


class ReadOnlyError(OSError):
    """A write was refused, because the cluster must not change the store."""


class Connection:
    """A socket to the IO process, for one thread.

    :param is_read_only: whether to refuse every operation that could change the store.
    """

    def __init__(self, stream: socket.socket, *, is_read_only: bool = False) -> None:
        self._stream, self.is_read_only = stream, is_read_only
        self.on_progress: Callable[[], None] = lambda: None
        """Called while a long operation makes progress. May raise to end the connection."""

    def call(
        self,
        request: Request,
        payload: Sequence[bytes | bytearray] = (),
        descriptor: SharedDescriptor | None = None,
    ) -> tuple[Reply, list[bytes]]:
        """Send a request; return the reply and the data of each range that was read."""
        if self.is_read_only and changes_store(request):
            raise ReadOnlyError(errno.EROFS, os.strerror(errno.EROFS))
        protocol.send(self._stream, request, payload, descriptor)
        reply, payload_bytes = protocol.receive_reply(self._stream)
        while reply.is_pending:
            self._report_progress()
            reply, payload_bytes = protocol.receive_reply(self._stream)
        if reply.is_disk_error:
            raise NbdError(reply.errno, reply.message)
        if reply.message:
            raise BucketError(reply.message, reply.errno)
        if reply.errno:
            raise OSError(reply.errno, os.strerror(reply.errno), os.fsdecode(request.path))
        lengths = reply.numbers if request.operation is Operation.READ else ()
        assert sum(lengths) == payload_bytes
        return reply, [protocol.receive_bytes(self._stream, length) for length in lengths]

    def close(self) -> None:
        """Close the socket. The IO process then closes the files that are still open."""
        self._stream.close()

    def _report_progress(self) -> None:
        try:
            self.on_progress()
        except BaseException:
            # The reply is still outstanding, and the next call would mistake it for its own.
            self.close()
            raise


class Stat(NamedTuple):
    """The fields of `os.stat_result` that are needed here."""

    st_size: int
    st_mtime: int
    st_mode: int


@dataclass(frozen=True)
class StorePath:
    """A path in a store, with methods like those of `pathlib.Path`.

    The class deliberately does not implement `os.PathLike`. A path therefore cannot be passed by
    mistake to a system call in blixardd, where a hung mount would block the daemon.
    """

    location: PurePath
    connection: Connection = field(compare=False)

    def __str__(self) -> str:
        return str(self.location)

    def __truediv__(self, name: str) -> StorePath:
        return StorePath(self.location / name, self.connection)

    @property
    def name(self) -> str:
        """The last component."""
        return self.location.name

    @property
    def parent(self) -> StorePath:
        """The containing directory."""
        return StorePath(self.location.parent, self.connection)

    def list_names(self) -> list[str]:
        """List a directory.

        A missing directory counts as empty, because tools that copy a store may skip empty
        directories.
        """
        try:
            names = self._call(Operation.LIST).names
        except FileNotFoundError:
            return []
        # Decoding all names at once is several times as fast.
        return os.fsdecode(b"/".join(names)).split("/") if names else []

    def sizes(self, names: Sequence[str]) -> dict[str, int]:
        """Return the sizes of these entries of a directory. Missing entries are omitted."""
        sizes = self._call(Operation.SIZES, names).numbers
        return {name: size for name, size in zip(names, sizes, strict=True) if size >= 0}

    def stamps(self, names: Sequence[str]) -> list[str]:
        """Return a text for each entry that changes when the entry does; '' if it is missing."""
        return [stamp.decode() for stamp in self._call(Operation.STAMPS, names).names]

    def read_starts(self, names: Sequence[str], length: int) -> list[tuple[int, bytes]]:
        """Return the size and the first bytes of each entry; (0, b'') if it cannot be read."""
        encoded = [os.fsencode(name) for name in names]
        request = Request(Operation.READ_STARTS, bytes(self.location), encoded, numbers=[length])
        reply, _ = self.connection.call(request)
        return list(zip(reply.numbers, reply.names, strict=True))

    def lstat(self) -> Stat:
        """Return the file's status without following a symbolic link."""
        return Stat(*self._call(Operation.LSTAT).numbers)

    def exists(self) -> bool:
        """Return whether the path exists. A dangling symbolic link counts as existing."""
        return self._mode() is not None

    def is_dir(self) -> bool:
        """Return whether the path is a directory, without following a symbolic link."""
        return stat.S_ISDIR(self._mode() or 0)

    def free_bytes(self) -> int | None:
        """Return the free space of the file system; None if it does not report any size."""
        return next(iter(self._call(Operation.FREE_BYTES).numbers), None)

    def space(self) -> tuple[int, int]:
        """Return the free and the total bytes of the file system; zeros if it reports no size."""
        free, size = self._call(Operation.FREE_BYTES).numbers or (0, 0)
        return free, size

    def open(self) -> StoreFile:
        """Open a regular file for reading.

        :raises CorruptDataError: if the path is not a regular file.
        """
        numbers = self._call(Operation.OPEN).numbers
        if not numbers:
            raise CorruptDataError("is not a regular file")
        return StoreFile(self, *numbers)

    def read(self, limit: int) -> bytes:
        """Return the first `limit` bytes of a regular file.

        :raises CorruptDataError: if the path is not a regular file.
        """
        with self.open() as file:
            return file.read(0, min(limit, file.size))

    def prefetch(self, offset: int, length: int) -> None:
        """Start to read a range in the background. The later read reports any error."""
        request = Request(Operation.PREFETCH, bytes(self.location), ranges=[(offset, length)])
        with suppress(OSError):
            self.connection.call(request)

    def create(self, parts: Sequence[bytes | bytearray]) -> None:
        """Write a new file that only its owner can read, and flush it to stable storage."""
        self.connection.call(Request(Operation.CREATE, bytes(self.location)), parts)

    def touch(self) -> None:
        """Create the file if needed, and set its modification time from the store's clock."""
        self._call(Operation.TOUCH)

    def mkdir(self) -> None:
        """Create a directory that only its owner can enter."""
        self._call(Operation.MKDIR)

    def rename(self, target: StorePath) -> None:
        """Rename the path, replacing any file at `target`."""
        self._call(Operation.RENAME, [str(target)])

    def unlink(self, *, missing_ok: bool = False) -> None:
        """Remove a file."""
        try:
            self._call(Operation.UNLINK)
        except FileNotFoundError:
            if not missing_ok:
                raise

    def remove_tree(self) -> None:
        """Remove as much of a directory as possible; never raises."""
        with suppress(OSError):
            self._call(Operation.REMOVE_TREE)

    def sync(self) -> None:
        """Make the entries of a directory durable."""
        self._call(Operation.SYNC)

    def _mode(self) -> int | None:
        try:
            return self.lstat().st_mode
        except (FileNotFoundError, NotADirectoryError):
            return None

    def _call(self, operation: Operation, names: Sequence[str] = ()) -> Reply:
        request = Request(operation, bytes(self.location), [os.fsencode(name) for name in names])
        return self.connection.call(request)[0]


class StoreFile:
    """A file that the IO process has open for reading. `size` is its size when it was opened."""

    def __init__(self, path: StorePath, handle: int, size: int) -> None:
        self._connection, self._path = path.connection, bytes(path.location)
        self._handle, self.size = handle, size

    def __enter__(self) -> StoreFile:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def read(self, offset: int, length: int) -> bytes:
        """Read a range. The result is shorter if the file ends first."""
        request = Request(
            Operation.READ, self._path, handle=self._handle, ranges=[(offset, length)]
        )
        return self._connection.call(request)[1][0]

    def close(self) -> None:
        """Close the file. Never raises: nothing was written, so a failure loses nothing."""
        with suppress(OSError):
            self._connection.call(Request(Operation.CLOSE, self._path, handle=self._handle))
