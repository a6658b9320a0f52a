"""Transfers the files of a stopped VM to another host over one connected socket.

The source sends a manifest (`TransferManifest`), then each file without its holes. The target
replies once it has accepted the files. The tunnel that carries the socket provides encryption and
detects dead peers. Every function blocks; shut the socket down to abort a transfer.
"""

from __future__ import annotations

import os
import select
import socket
import struct
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import msgspec

from blixard.fileio.sparse import data_extents, write_all
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.files import PRIVATE_MODE, file_errors
from blixard.model.errors import BlixardError, Code

MANIFEST_BYTES_MAX = 64 << 20
SLICE_BYTES = 4 << 20
"""The amount sent between two checks for cancellation."""
_BUFFER_BYTES = 1 << 20
_LENGTH = struct.Struct(">Q")
_RANGE_HEADER = struct.Struct(">QQ")  # offset and length of data; length 0 ends the file

BlockingProgressCallback = Callable[[int, int], bool]
"""Receives the bytes done and the total. Returning False cancels the transfer."""


class FileEntry(msgspec.Struct, frozen=True):
    """A manifest entry: the name that both ends use for a file, and the file's size.

    :param same_as: the name of an earlier entry of which this file is a hard link.
    """

    name: str
    size_bytes: int
    same_as: str = ""


class TransferManifest(msgspec.Struct, frozen=True, kw_only=True):
    """The manifest of a transfer. `notes` is opaque data for the backend."""

    files: tuple[FileEntry, ...]
    notes: bytes = b""


class _Reply(msgspec.Struct, frozen=True, kw_only=True):
    """The target's reply. An empty `code` means that all files are stored durably."""

    code: str = ""
    message: str = ""


def send(
    sock: socket.socket,
    files: Mapping[str, Path],
    notes: bytes,
    *,
    on_progress: BlockingProgressCallback,
    bytes_per_second: int = 0,
) -> bool:
    """Send files and wait for the target's reply. Return False if `on_progress` cancelled.

    :raises BlixardError: UNAVAILABLE if the connection is lost, or the target's error.
    """
    manifest = TransferManifest(files=_file_entries(files), notes=notes)
    unique_files = [entry for entry in manifest.files if not entry.same_as]
    total = sum(_allocated_bytes(files[entry.name]) for entry in unique_files)
    done, started_at = 0, time.monotonic()
    try:
        _send_message(sock, msgspec.msgpack.encode(manifest))
        for entry in unique_files:
            with files[entry.name].open("rb") as file:
                for offset, length in _slices(file.fileno(), entry.size_bytes):
                    if not on_progress(done, max(total, done)):
                        return False
                    if _has_reply(sock):  # an early reply is an error
                        return _read_reply(sock)
                    sock.sendall(_RANGE_HEADER.pack(offset, length))
                    _send_range(sock, file.fileno(), offset, length)
                    done += length
                    if bytes_per_second:
                        time.sleep(
                            max(0.0, started_at + done / bytes_per_second - time.monotonic())
                        )
            sock.sendall(_RANGE_HEADER.pack(0, 0))
        return _read_reply(sock) and on_progress(done, done)
    except (OSError, EOFError, msgspec.MsgspecError) as error:
        raise _transfer_error(error) from error


def receive(
    sock: socket.socket,
    path_for: Callable[[str], Path],
    on_written: Callable[[int], None] = lambda count: None,
) -> TransferManifest:
    """Receive files and store them durably. The source then waits for `send_reply`.

    :param path_for: returns the path for a file name; raises BlixardError for an unexpected name.
    :param on_written: called with the size of each range that was written.
    :raises BlixardError: if the transfer is incomplete.
    """
    try:
        manifest = msgspec.msgpack.decode(_receive_message(sock), type=TransferManifest)
        for entry in manifest.files:
            if entry.same_as:
                _link(path_for(entry.same_as), path_for(entry.name))
            else:
                _receive_file(sock, path_for(entry.name), entry.size_bytes, on_written)
    except (OSError, EOFError, msgspec.MsgspecError) as error:
        raise _transfer_error(error) from error
    return manifest


def send_reply(sock: socket.socket, problem: BlixardError | None) -> None:
    """Send the result to the source, and wait until the source disconnects."""
    reply = _Reply()
    if problem is not None:
        reply = _Reply(code=problem.code.value, message=problem.message)
    try:
        _send_message(sock, msgspec.msgpack.encode(reply))
        while sock.recv(_BUFFER_BYTES):
            pass  # discard data that was already in flight
    except OSError as error:
        raise _transfer_error(error) from error


def _has_reply(sock: socket.socket) -> bool:
    poll = select.poll()
    poll.register(sock, select.POLLIN)
    return bool(poll.poll(0))


def _read_reply(sock: socket.socket) -> bool:
    reply = msgspec.msgpack.decode(_receive_message(sock), type=_Reply)
    if reply.code:
        raise BlixardError(Code(reply.code), f"the target node reported an error: {reply.message}")
    return True


def _file_entries(files: Mapping[str, Path]) -> tuple[FileEntry, ...]:
    name_by_inode: dict[tuple[int, int], str] = {}
    entries = []
    for name, path in files.items():
        stat = path.stat()
        first = name_by_inode.setdefault((stat.st_dev, stat.st_ino), name)
        entries.append(FileEntry(name, stat.st_size, "" if first == name else first))
    return tuple(entries)


def _link(file: Path, other: Path) -> None:
    with file_errors(f"linking {other}"):
        other.unlink(missing_ok=True)
        os.link(file, other)


def _receive_file(
    sock: socket.socket, path: Path, size_bytes: int, on_written: Callable[[int], None]
) -> None:
    """Receive one file.

    Disk errors are raised as BlixardError, so that the caller does not mistake them for a lost
    connection.
    """
    buffer = memoryview(bytearray(_BUFFER_BYTES))
    with file_errors(f"creating {path}"):
        path.unlink(missing_ok=True)
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, PRIVATE_MODE)
    try:
        os.ftruncate(fd, size_bytes)
        while True:
            offset, remaining = _RANGE_HEADER.unpack(_receive_exactly(sock, _RANGE_HEADER.size))
            if not remaining:
                break
            if offset + remaining > size_bytes:
                raise BlixardError(
                    Code.INVALID_ARGUMENT,
                    f"{path.name} is larger than the size in the transfer manifest",
                )
            length = remaining
            while remaining:
                count = sock.recv_into(buffer, min(remaining, len(buffer)))
                if not count:
                    raise EOFError("the connection closed in the middle of a file")
                _pwrite(fd, buffer[:count], offset, path)
                offset, remaining = offset + count, remaining - count
            on_written(length)
        os.fsync(fd)
        sync_directory(path.parent)
    finally:
        os.close(fd)


def _pwrite(fd: int, data: memoryview, offset: int, path: Path) -> None:
    with file_errors(f"writing {path}"):
        write_all(fd, data, offset)


def _slices(fd: int, size_bytes: int) -> Iterator[tuple[int, int]]:
    """Yield the offset and length of a file's data ranges, each at most SLICE_BYTES long."""
    for start, end in data_extents(fd, size_bytes):
        for offset in range(start, end, SLICE_BYTES):
            yield offset, min(SLICE_BYTES, end - offset)


def _send_range(sock: socket.socket, fd: int, offset: int, length: int) -> None:
    while length:
        count = os.sendfile(sock.fileno(), fd, offset, length)
        if not count:
            raise EOFError("a file was truncated while it was being sent")
        offset, length = offset + count, length - count


def _send_message(sock: socket.socket, message: bytes) -> None:
    sock.sendall(_LENGTH.pack(len(message)) + message)


def _receive_message(sock: socket.socket) -> bytes:
    (length,) = _LENGTH.unpack(_receive_exactly(sock, _LENGTH.size))
    if length > MANIFEST_BYTES_MAX:
        raise EOFError(f"a message of {length} bytes exceeds the size limit")
    return _receive_exactly(sock, length)


def _receive_exactly(sock: socket.socket, count: int) -> bytes:
    data = bytearray()
    while len(data) < count:
        part = sock.recv(min(count - len(data), _BUFFER_BYTES))
        if not part:
            raise EOFError("the peer closed the connection")
        data += part
    return bytes(data)


def _allocated_bytes(path: Path) -> int:
    stat = path.stat()
    return min(stat.st_size, stat.st_blocks * 512)


def _transfer_error(error: Exception) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"the file transfer failed: {error}", retry_after=1.0)
