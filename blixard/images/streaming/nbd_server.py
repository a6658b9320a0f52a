"""Implements a read-only NBD server for one export, with one thread per connection. Blocking.

The client is a guest's QEMU, which is not trusted. The server therefore implements only the
handshake and the read command, and limits every resource that a client can use.
"""

from __future__ import annotations

import errno
import socket
import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Protocol

from blixard.fileio import nbd
from blixard.images.formats.detect import SECTOR_BYTES
from blixard.model.errors import BlixardError

CONNECTIONS_MAX = 4
"""The maximum number of simultaneous connections.

QEMU needs only one connection. However, when a guest restarts, the old connection may still be
closing.
"""
WAITING_READS_MAX = 16
"""The number of reads per connection that may wait for data. QEMU sends no more than this."""
HANDSHAKE_SECONDS = 60.0

_OPTION_BYTES_MAX = 8192
_EXPORT_INFO = struct.Struct(">HQH")  # information type 0; size; flags
_HAS_FLAGS, _READ_ONLY = 1, 2


class Export(Protocol):
    """The data that the server exports. Called from several threads."""

    @property
    def size_bytes(self) -> int:
        """The size of the export."""

    def read_if_present(self, offset: int, length: int) -> bytes | None:
        """Return the range, or None if the caller would have to wait. Raises like `read`."""

    def read(self, offset: int, length: int) -> bytes:
        """Return the range, waiting for a limited time. Raises BlixardError or OSError."""


class _PaddedExport:
    """Pads an export with zeros to a whole number of sectors, as QEMU does with a file.

    Otherwise QEMU shortens its request for the last sector, but then waits forever for a reply with
    a complete sector.
    """

    def __init__(self, export: Export) -> None:
        self.size_bytes = -(-export.size_bytes // SECTOR_BYTES) * SECTOR_BYTES
        self._export = export

    def read_if_present(self, offset: int, length: int) -> bytes | None:
        stored = min(length, self._export.size_bytes - offset)
        data = self._export.read_if_present(offset, stored) if stored > 0 else b""
        return None if data is None else data.ljust(length, b"\0")

    def read(self, offset: int, length: int) -> bytes:
        stored = min(length, self._export.size_bytes - offset)
        return self._export.read(offset, stored).ljust(length, b"\0")


class NbdServer:
    """Serves `export` until closed, whichever export name the client requests.

    :param listener: the descriptor of a listening socket, which this object then owns.
    """

    def __init__(self, listener: int, export: Export) -> None:
        self._listener = socket.socket(fileno=listener)
        self._export = _PaddedExport(export)
        self._lock = threading.Lock()
        self._connections: set[socket.socket] = set()
        self._closed = False
        threading.Thread(target=self._accept, name="nbd-accept", daemon=True).start()

    def close(self) -> None:
        """Stop accepting connections, and disconnect the clients."""
        with self._lock:
            self._closed = True
            for sock in (self._listener, *self._connections):
                with suppress(OSError):
                    sock.shutdown(socket.SHUT_RDWR)  # wakes the thread, which closes the socket

    def _accept(self) -> None:
        with self._listener, suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                with self._lock:
                    if self._closed or len(self._connections) >= CONNECTIONS_MAX:
                        connection.close()
                        continue
                    self._connections.add(connection)
                threading.Thread(
                    target=self._serve, args=(connection,), name="nbd", daemon=True
                ).start()

    def _serve(self, connection: socket.socket) -> None:
        try:
            with suppress(OSError, EOFError):  # QEMU reconnects
                connection.settimeout(HANDSHAKE_SECONDS)
                if _negotiate(connection, self._export.size_bytes):
                    connection.settimeout(None)
                    _Session(connection, self._export).run()
        finally:
            with self._lock:
                self._connections.discard(connection)
                connection.close()


class _Session:
    """Answers the requests of one connection. A read that waits does not delay other reads."""

    def __init__(self, connection: socket.socket, export: Export) -> None:
        self._connection = connection
        self._export = export
        self._send_lock = threading.Lock()
        self._slots = threading.Semaphore(WAITING_READS_MAX)

    def run(self) -> None:
        """Serve until the client disconnects or violates the protocol."""
        with ThreadPoolExecutor(WAITING_READS_MAX, thread_name_prefix="nbd-read") as threads:
            while True:
                request = nbd.receive_exactly(self._connection, nbd.REQUEST.size)
                magic, _, command, handle, offset, length = nbd.REQUEST.unpack(request)
                # Disconnect after a write request, because its unread payload would be parsed as
                # the next request.
                if magic != nbd.REQUEST_MAGIC or command in {nbd.CMD_DISCONNECT, nbd.CMD_WRITE}:
                    return
                is_in_range = offset + length <= self._export.size_bytes
                if command != nbd.CMD_READ or not (
                    0 < length <= nbd.PAYLOAD_BYTES_MAX and is_in_range
                ):
                    self._reply(handle, error=errno.EINVAL)
                elif not self._read_now(handle, offset, length):
                    self._slots.acquire()
                    threads.submit(self._read_later, handle, offset, length)

    def _read_now(self, handle: int, offset: int, length: int) -> bool:
        try:
            data = self._export.read_if_present(offset, length)
        except (BlixardError, OSError):
            self._reply(handle, error=errno.EIO)
            return True
        if data is not None:
            self._reply(handle, data)
        return data is not None

    def _read_later(self, handle: int, offset: int, length: int) -> None:
        data, error = b"", errno.EIO
        try:
            with suppress(BlixardError, OSError):
                data, error = self._export.read(offset, length), 0
        finally:  # always reply, because QEMU cannot even pause a guest while a read is pending
            self._reply(handle, data, error=error)
            self._slots.release()

    def _reply(self, handle: int, data: bytes = b"", *, error: int = 0) -> None:
        with self._send_lock, suppress(OSError):  # `run` detects the broken connection too
            self._connection.sendall(nbd.REPLY.pack(nbd.SIMPLE_REPLY_MAGIC, error, handle) + data)


def _negotiate(connection: socket.socket, size_bytes: int) -> bool:
    """Perform the fixed newstyle handshake. Return whether the client has opened the export."""

    def reply(option: int, kind: int, payload: bytes = b"") -> None:
        header = nbd.OPTION_REPLY.pack(nbd.OPTION_REPLY_MAGIC, option, kind, len(payload))
        connection.sendall(header + payload)

    connection.sendall(nbd.GREETING.pack(nbd.SERVER_MAGIC, nbd.OPTION_MAGIC, nbd.FIXED_NEWSTYLE))
    nbd.receive_exactly(connection, 4)  # the client's flags
    while True:
        magic, option, length = nbd.OPTION.unpack(nbd.receive_exactly(connection, nbd.OPTION.size))
        if magic != nbd.OPTION_MAGIC or length > _OPTION_BYTES_MAX or option == nbd.OPT_ABORT:
            return False
        nbd.receive_exactly(connection, length)
        if option not in {nbd.OPT_GO, nbd.OPT_INFO}:
            reply(option, nbd.REP_UNSUPPORTED)
            continue
        reply(option, nbd.REP_INFO, _EXPORT_INFO.pack(0, size_bytes, _HAS_FLAGS | _READ_ONLY))
        reply(option, nbd.REP_ACK)
        if option == nbd.OPT_GO:
            return True
