"""The messages between blixardd and the process that does a backup store's file IO.

A connection is a stream socket with one request in flight. A frame consists of a header, a
MessagePack message and a raw payload. The header holds the lengths of the message and the payload.
Paths are bytes because file names need not be valid UTF-8.
"""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Sequence
from enum import StrEnum, auto

import msgspec

from blixard.backups.store_io.tasks import Task
from blixard.dataplane.sidecar.messages import Message
from blixard.fileio.descriptors import SharedDescriptor

_LENGTHS = struct.Struct("<IQ")
_OTHER_VERSION = (
    "another version of Blixard was installed after blixardd started: run 'systemctl restart "
    "blixardd' on the node, and try again"
)


class Connect(Message, frozen=True):
    """Asks the IO process to serve the socket that is attached to this control message.

    This message is also sent once without a socket, as the startup message of a new process.

    `bucket_file` is the path of the store's bucket file, or empty if the store is a directory.
    """

    bucket_file: bytes = b""


class Operation(StrEnum):
    """A file operation. The methods of `StorePath` and `StoreFile` describe each operation.

    A daemon whose files were replaced starts the IO process of another version, which refuses the
    names that it does not know. An operation therefore needs a new name when its meaning changes.
    """

    LIST = auto()
    LSTAT = auto()
    SIZES = auto()
    STAMPS = auto()
    READ_STARTS = auto()
    FREE_BYTES = auto()
    OPEN = auto()
    READ = auto()
    CLOSE = auto()
    CREATE = auto()
    TOUCH = auto()
    MKDIR = auto()
    RENAME = auto()
    UNLINK = auto()
    REMOVE_TREE = auto()
    SYNC = auto()
    PREFETCH = auto()
    # See `blixard.backups.store_io.pipeline`.
    RUN_TASK = auto()
    START_TASK = auto()
    FINISH_TASK = auto()
    # Only for buckets; see `blixard.backups.offsite.bucket`.
    URL = auto()
    TOLERATE_OUTAGES = auto()
    UPLOAD = auto()
    LOCKS = auto()
    EXTEND_LOCKS = auto()
    RETENTIONS = auto()  # like LOCKS, but also for the governance mode


class Request(msgspec.Struct, frozen=True, array_like=True):
    """One operation on `path`, or on the open file or the task `handle`."""

    operation: Operation
    path: bytes
    names: Sequence[bytes] = ()
    handle: int = -1
    ranges: Sequence[tuple[int, int]] = ()
    numbers: Sequence[int] = ()
    task: Task | None = None


class Reply(msgspec.Struct, frozen=True, array_like=True):
    """The result of a request. `errno` is 0 on success.

    `message` is the text of a `BucketError` or of a refusal. A reply with `is_pending` only reports
    progress, and another reply follows. After `is_unfinished`, the daemon asks for the task's
    result again. With `is_disk_error`, the error is an `NbdError`.
    """

    numbers: Sequence[int] = ()
    names: Sequence[bytes] = ()
    errno: int = 0
    message: str = ""
    is_pending: bool = False
    is_unfinished: bool = False
    is_disk_error: bool = False


class BucketError(OSError):
    """An operation on a bucket has failed. The number is never EIO, which counts as damage."""

    def __init__(self, message: str, number: int = errno.EREMOTEIO) -> None:
        super().__init__(number, message)


class DisconnectedError(OSError):
    """The process at the other end of the connection has closed it, or has ended."""


def send(
    connection: socket.socket,
    message: Request | Reply,
    payload: Sequence[bytes | bytearray] = (),
    descriptor: SharedDescriptor | None = None,
) -> None:
    """Send one frame.

    :raises DisconnectedError: if the other process has closed the connection.
    """
    encoded = msgspec.msgpack.encode(message)
    frame = _LENGTHS.pack(len(encoded), sum(map(len, payload))) + encoded
    try:
        if descriptor is not None:
            frame = frame[socket.send_fds(connection, [frame[:1]], [descriptor.fileno()]) :]
        connection.sendall(frame)
        for part in payload:
            connection.sendall(part)
    except OSError as error:
        raise DisconnectedError from error


def receive_reply(connection: socket.socket) -> tuple[Reply, int]:
    """Return the next reply and the length of the payload after it.

    :raises DisconnectedError: if the other process has closed the connection.
    """
    message, payload_bytes = _receive_message(connection)
    return msgspec.msgpack.decode(message, type=Reply), payload_bytes


def receive_request(connection: socket.socket) -> tuple[Request, int, SharedDescriptor | None]:
    """Return the next request, its payload's length and its descriptor. Refuse other versions.

    :raises DisconnectedError: if the other process has closed the connection.
    """
    while True:
        try:
            start, received, _, _ = socket.recv_fds(connection, _LENGTHS.size, 1)
        except OSError as error:
            raise DisconnectedError from error
        descriptors = list(map(SharedDescriptor, received))
        message, payload_bytes = _receive_message(connection, start)
        try:
            request = msgspec.msgpack.decode(message, type=Request)
            return request, payload_bytes, next(iter(descriptors), None)
        except msgspec.ValidationError:
            receive_bytes(connection, payload_bytes)
            send(connection, Reply(errno=errno.EPROTONOSUPPORT, message=_OTHER_VERSION))


def _receive_message(connection: socket.socket, start: bytes = b"") -> tuple[bytes, int]:
    header = start + receive_bytes(connection, _LENGTHS.size - len(start))
    message_bytes, payload_bytes = _LENGTHS.unpack(header)
    return receive_bytes(connection, message_bytes), payload_bytes


def receive_bytes(connection: socket.socket, count: int) -> bytes:
    """Read exactly `count` bytes.

    :raises DisconnectedError: if the other process has closed the connection.
    """
    data = b""
    while len(data) < count:  # only a signal or the end of the stream makes a read short
        try:
            more = connection.recv(count - len(data), socket.MSG_WAITALL)
        except OSError as error:
            raise DisconnectedError from error
        if not more:
            raise DisconnectedError
        data += more
    return data
