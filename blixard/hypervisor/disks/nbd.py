"""Implements a client for QEMU's NBD servers on a Unix socket.

Each connection uses blocking I/O in one thread per direction. With this design, the kernel copies a
block once, directly into the ``bytes`` that the caller receives, and the event loop wakes once per
reply.
"""

from __future__ import annotations

import asyncio
import errno
import itertools
import os
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from blixard.aiokit.call_threads import CallThreads
from blixard.fileio import nbd
from blixard.fileio.descriptors import SharedDescriptor
from blixard.fileio.nbd import NbdError, ReplyChunk
from blixard.hypervisor.contract.checkpoints import LentConnection
from blixard.model.errors import BlixardError, Code

ALLOCATION, DEPTH = "base:allocation", "qemu:allocation-depth"
READS_AS_ZERO = 2
"""The flag in the ALLOCATION metadata context that marks a range of zeros."""
HANDSHAKE_SECONDS = 60.0

_STATUS = struct.Struct(">II")
_SPAN_BYTES_MAX = 1 << 30
_BUFFER_BYTES = 4 << 20


def dirty_bitmap_context(bitmap: str) -> str:
    """Return the name of the metadata context for a dirty bitmap.

    In that context, the lowest flag bit is set for dirty blocks.
    """
    return f"qemu:dirty-bitmap:{bitmap}"


class BlockStatus(NamedTuple):
    """A range of a disk, and the flags that a metadata context reports for the entire range."""

    offset: int
    length: int
    flags: int


class NbdClient:
    """A connection to one export. Calls may run concurrently. The caller closes it.

    Calls raise CONFLICT once the connection is lost, which also sets `lost`. They raise
    RESOURCE_EXHAUSTED for a full disk, and FAILED_PRECONDITION for any other server error.

    :param sock: a connected socket, which this object then owns.
    :param description: the disk's name for messages.
    :param spare: a second connection to the same server for `lend`, which this object then owns.
    """

    def __init__(
        self, sock: socket.socket, description: str, spare: socket.socket | None = None
    ) -> None:
        self._spare = spare
        self._lent: SharedDescriptor | None = None
        self._unfinished_loans = 0
        self.size_bytes = 0
        self.lost = asyncio.Event()
        self._socket = sock
        self._description = description
        self._loop = asyncio.get_running_loop()
        self._sender = CallThreads("nbd-send", 1)
        self._receiver = CallThreads("nbd-receive", 1)
        self._handles = itertools.count(1)
        self._pending: dict[int, asyncio.Future[list[ReplyChunk]]] = {}
        self._closed = False

    async def open(self, export: str, context: str = "") -> None:
        """Perform the handshake. `context` is the metadata context that `block_status` reports."""
        try:
            handshake = partial(_handshake, self._socket, export, context)
            self.size_bytes = await asyncio.wrap_future(self._receiver.submit(handshake))
            if self._spare is not None:
                handshake = partial(_handshake, self._spare, export, "")
                await asyncio.wrap_future(self._receiver.submit(handshake))
        except (OSError, EOFError) as error:
            raise self._disconnected_error(str(error)) from error
        self._receiver.submit(self._receive)

    async def close(self) -> None:
        """Disconnect, failing any pending calls. Idempotent."""
        if self._closed:
            return
        self._closed = True
        _disconnect(self._socket, is_idle=not self._pending)
        if self._spare is not None:
            # This also takes the connection away from a borrower that hangs.
            _disconnect(self._spare, is_idle=not self._unfinished_loans)
            self._receiver.submit(self._spare.close)
            self._lent = None
        self._fail_connection("the connection was closed")
        # Close the socket only after both threads are done, since its descriptor may be reused.
        sent = self._sender.submit(lambda: None)
        self._receiver.submit(sent.result)
        self._receiver.submit(self._socket.close)
        self._sender.stop()
        self._receiver.stop()

    @contextmanager
    def lend(self, compared_bytes: int = 0) -> Iterator[LentConnection | None]:
        """Implement `DiskReader.lend` and `DiskWriter.lend` with the spare connection."""
        if self._spare is None:
            yield None
            return
        if self.lost.is_set():
            raise self._disconnected_error("the connection was closed")
        self._lent = self._lent or SharedDescriptor(os.dup(self._spare.fileno()))
        self._unfinished_loans += 1
        try:
            yield LentConnection(self._lent, compared_bytes)
        except NbdError as error:
            raise self._translate(error) from error
        # After an error, the borrower may still be in the middle of a request.
        self._unfinished_loans -= 1

    async def read(self, offset: int, length: int, *, sparse: bool = False) -> bytes:
        """Read a range.

        :param sparse: let the server send holes instead of zeros. On a local socket, the search for
            holes costs more than it saves.
        """
        if not length:
            return b""
        flags = 0 if sparse else nbd.DONT_FRAGMENT
        chunks = await self._request(nbd.CMD_READ, offset, length, flags=flags)
        try:
            return nbd.join_chunks(chunks, offset, length)
        except NbdError as error:
            raise self._translate(error) from error

    async def write(self, offset: int, data: bytes | memoryview) -> None:
        """Write data, which is durable after `flush`."""
        if len(data):
            await self._request(nbd.CMD_WRITE, offset, len(data), data=data)

    async def zero(self, offset: int, length: int) -> None:
        """Write zeros, which are durable after `flush`."""
        end = offset + length
        for start in range(offset, end, _SPAN_BYTES_MAX):
            await self._request(nbd.CMD_WRITE_ZEROES, start, min(end - start, _SPAN_BYTES_MAX))

    async def discard(self, offset: int, length: int) -> None:
        """Tell the server that a range is no longer needed."""
        end = offset + length
        for start in range(offset, end, _SPAN_BYTES_MAX):
            await self._request(nbd.CMD_TRIM, start, min(end - start, _SPAN_BYTES_MAX))

    async def cache(self, offset: int, length: int) -> None:
        """Make QEMU copy a range from the export's backing files into its top layer."""
        await self._request(nbd.CMD_CACHE, offset, length)

    async def flush(self) -> None:
        """Flush all writes to stable storage."""
        await self._request(nbd.CMD_FLUSH, 0, 0)

    async def block_status(self, offset: int, length: int) -> list[BlockStatus]:
        """Return the metadata context's flags for the entire range."""
        runs, end = [], offset + length
        while offset < end:
            chunks = await self._request(
                nbd.CMD_BLOCK_STATUS, offset, min(end - offset, _SPAN_BYTES_MAX)
            )
            start, payload = offset, chunks[-1].data if chunks else b""
            for count, flags in _STATUS.iter_unpack(payload[4:]):
                if offset < end:
                    runs.append(BlockStatus(offset, min(count, end - offset), flags))
                    offset += count
            if offset == start:
                raise self._disconnected_error("the server returned no block status")
        return runs

    async def _request(
        self, kind: int, offset: int, length: int, *, flags: int = 0, data: bytes | memoryview = b""
    ) -> list[ReplyChunk]:
        if self.lost.is_set():
            raise self._disconnected_error("the connection was closed")
        handle = next(self._handles)
        reply: asyncio.Future[list[ReplyChunk]] = self._loop.create_future()
        self._pending[handle] = reply
        head = nbd.REQUEST.pack(nbd.REQUEST_MAGIC, flags, kind, handle, offset, length)
        self._sender.submit(partial(self._send, head, data))
        return await reply

    def _send(self, head: bytes, data: bytes | memoryview) -> None:
        try:
            self._socket.sendall(head)
            if len(data):
                self._socket.sendall(data)
        except OSError as error:
            self._call_on_loop(self._fail_connection, str(error))

    def _receive(self) -> None:
        try:
            for handle, outcome in nbd.receive_replies(self._socket):
                self._call_on_loop(self._complete_request, handle, outcome)
        except (OSError, EOFError, struct.error) as error:
            self._call_on_loop(self._fail_connection, str(error))

    def _call_on_loop(self, function: Callable[..., None], *arguments: object) -> None:
        with suppress(RuntimeError):  # the event loop has ended
            self._loop.call_soon_threadsafe(function, *arguments)

    def _complete_request(self, handle: int, outcome: list[ReplyChunk] | NbdError) -> None:
        reply = self._pending.pop(handle, None)
        if reply is None or reply.done():
            return
        if isinstance(outcome, NbdError):
            error = self._translate(outcome)
            error.__cause__ = outcome
            reply.set_exception(error)
        else:
            reply.set_result(outcome)

    def _translate(self, error: NbdError) -> BlixardError:
        if error.number == errno.ESHUTDOWN:
            return self._disconnected_error("the server is shutting down")
        if error.number == errno.ECONNRESET:
            return self._disconnected_error(str(error))
        code = Code.RESOURCE_EXHAUSTED if error.number == errno.ENOSPC else Code.FAILED_PRECONDITION
        return BlixardError(code, f"{self._description}: {error}")

    def _fail_connection(self, reason: str) -> None:
        self.lost.set()
        waiting, self._pending = self._pending, {}
        for reply in waiting.values():
            if not reply.done():
                reply.set_exception(self._disconnected_error(reason))

    def _disconnected_error(self, reason: str) -> BlixardError:
        return BlixardError(
            Code.CONFLICT, f"lost the NBD connection to QEMU for {self._description}: {reason}"
        )


async def connect_client(path: Path, description: str, *, lendable: bool) -> NbdClient:
    """Connect to a Unix socket, with a spare connection if `lendable`. Raises OSError."""
    with ExitStack() as cleanup:
        sock = cleanup.enter_context(await asyncio.to_thread(connect_unix, path))
        spare = await asyncio.to_thread(connect_unix, path) if lendable else None
        cleanup.pop_all()
    return NbdClient(sock, description, spare)


def connect_unix(path: Path) -> socket.socket:
    """Connect to a Unix socket. Raises OSError."""
    path_fd = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        connection.settimeout(HANDSHAKE_SECONDS)
        # Connecting through the descriptor follows no symlink, and avoids the length limit of
        # socket paths.
        connection.connect(f"/proc/self/fd/{path_fd}")
    except OSError:
        connection.close()
        raise
    finally:
        os.close(path_fd)
    return connection


def _disconnect(sock: socket.socket, *, is_idle: bool) -> None:
    if is_idle:  # QEMU logs clients that leave without NBD_CMD_DISC
        with suppress(OSError):
            request = nbd.REQUEST.pack(nbd.REQUEST_MAGIC, 0, nbd.CMD_DISCONNECT, 0, 0, 0)
            sock.send(request, socket.MSG_DONTWAIT)
    with suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)


def _handshake(sock: socket.socket, export: str, context: str) -> int:
    """Negotiate the export and context, and return the export's size."""
    greeting = nbd.GREETING.unpack(nbd.receive_exactly(sock, nbd.GREETING.size))
    if greeting[:2] != (nbd.SERVER_MAGIC, nbd.OPTION_MAGIC):
        raise EOFError("the server does not use the NBD protocol")
    sock.sendall(struct.pack(">I", nbd.FIXED_NEWSTYLE))
    _negotiate_option(sock, nbd.OPT_STRUCTURED_REPLY, b"")
    if context:
        request = _length_prefixed(export) + struct.pack(">I", 1) + _length_prefixed(context)
        if not any(
            kind == nbd.REP_META_CONTEXT
            for kind, _ in _negotiate_option(sock, nbd.OPT_SET_META_CONTEXT, request)
        ):
            raise EOFError(f"the server does not support the metadata context {context}")
    for kind, payload in _negotiate_option(sock, nbd.OPT_GO, _length_prefixed(export) + b"\0\0"):
        if kind == nbd.REP_INFO and payload[:2] == b"\0\0":
            sock.settimeout(None)
            return int.from_bytes(payload[2:10], "big")
    raise EOFError("the server did not report the export size")


def _negotiate_option(sock: socket.socket, option: int, data: bytes) -> list[tuple[int, bytes]]:
    sock.sendall(nbd.OPTION.pack(nbd.OPTION_MAGIC, option, len(data)) + data)
    replies: list[tuple[int, bytes]] = []
    while True:
        _, _, kind, length = nbd.OPTION_REPLY.unpack(
            nbd.receive_exactly(sock, nbd.OPTION_REPLY.size)
        )
        payload = nbd.receive_exactly(sock, length)
        if kind & nbd.REP_ERROR:
            raise EOFError(
                payload.decode(errors="replace") or f"the server rejected option {option}"
            )
        if kind == nbd.REP_ACK:
            return replies
        replies.append((kind, payload))


def _length_prefixed(text: str) -> bytes:
    return struct.pack(">I", len(text.encode())) + text.encode()
