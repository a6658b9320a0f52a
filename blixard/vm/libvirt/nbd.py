"""A client of QEMU's NBD servers, on a Unix socket.

Two threads carry each connection, one for either direction: the kernel then copies a block once,
into the ``bytes`` that its reader gets, and the event loop hears of it once.

Source: https://github.com/NetworkBlockDevice/nbd/blob/master/doc/proto.md
"""

from __future__ import annotations

import asyncio
import errno
import itertools
import os
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from blixard.model.errors import BlixardError, Code
from blixard.vm.libvirt.threads import CallThreads

ALLOCATION, DEPTH = "base:allocation", "qemu:allocation-depth"
READS_AS_ZERO = 2
"""A flag of ALLOCATION."""
HANDSHAKE_SECONDS = 60.0

_GREETING = struct.Struct(">8s8sH")
_OPTION = struct.Struct(">8sII")
_OPTION_REPLY = struct.Struct(">QIII")
_REQUEST = struct.Struct(">IHHQQI")
_REPLY = struct.Struct(">IIQ")  # magic; the error, or a chunk's flags and type; handle
_STATUS = struct.Struct(">II")

_FIXED_NEWSTYLE = 1
_GO, _STRUCTURED_REPLY, _SET_META_CONTEXT = 7, 8, 10
_ACK, _INFO, _META_CONTEXT, _REFUSED = 1, 3, 4, 1 << 31
_REQUEST_MAGIC, _SIMPLE_MAGIC, _CHUNK_MAGIC = 0x25609513, 0x67446698, 0x668E33EF
_READ, _WRITE, _DISCONNECT, _FLUSH, _WRITE_ZEROES, _BLOCK_STATUS = 0, 1, 2, 3, 6, 7
_IN_ONE_CHUNK = 4
_DONE = 1
_DATA_CHUNK, _STATUS_CHUNK, _ERROR_CHUNK = 1, 5, 1 << 15
_CHUNK_BYTES_MAX = 32 << 20
_SPAN_BYTES_MAX = 1 << 30
_BUFFER_BYTES = 4 << 20


def dirty_in(bitmap: str) -> str:
    """The context whose lowest flag says what a bitmap has recorded."""
    return f"qemu:dirty-bitmap:{bitmap}"


class Run(NamedTuple):
    """A part of a disk of which a context says the same throughout."""

    offset: int
    length: int
    flags: int


class Nbd:
    """One export. Several calls may be under way at once; close it at the end.

    Calls raise CONFLICT once the connection is gone, which `lost` tells too; RESOURCE_EXHAUSTED for
    a full disk, FAILED_PRECONDITION for any other error of the server's.

    :param way: connected, and this object's from now on.
    :param what: the disk, for messages.
    """

    def __init__(self, way: socket.socket, what: str) -> None:
        self.size_bytes = 0
        self.lost = asyncio.Event()
        self._way = way
        self._what = what
        self._loop = asyncio.get_running_loop()
        self._sender = CallThreads("nbd-send", 1)
        self._receiver = CallThreads("nbd-receive", 1)
        self._handles = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[bytes]] = {}
        self._closed = False

    async def open(self, export: str, context: str = "") -> None:
        """:param context: what `status` is to tell."""
        try:
            shake = partial(_shake_hands, self._way, export, context)
            self.size_bytes = await asyncio.wrap_future(self._receiver.submit(shake))
        except (OSError, EOFError) as error:
            raise self._gone(str(error)) from error
        self._receiver.submit(self._receive)

    async def close(self) -> None:
        """Hang up; what is under way fails. Harmless when repeated."""
        if self._closed:
            return
        self._closed = True
        if not self._waiting:  # QEMU logs a client that leaves without a word
            with suppress(OSError):
                farewell = _REQUEST.pack(_REQUEST_MAGIC, 0, _DISCONNECT, 0, 0, 0)
                self._way.send(farewell, socket.MSG_DONTWAIT)
        with suppress(OSError):
            self._way.shutdown(socket.SHUT_RDWR)
        self._lose("it was closed")
        # Not before both threads are done with it: another file would get its number.
        sent = self._sender.submit(lambda: None)
        self._receiver.submit(sent.result)
        self._receiver.submit(self._way.close)
        self._sender.stop()
        self._receiver.stop()

    async def read(self, offset: int, length: int) -> bytes:
        """In one chunk, for which QEMU does not look for holes first."""
        if not length:
            return b""
        data = await self._ask(_READ, offset, length, flags=_IN_ONE_CHUNK)
        if len(data) != length:
            raise self._gone(f"{len(data)} bytes came in place of {length}")
        return data

    async def write(self, offset: int, data: bytes | memoryview) -> None:
        """Durable after `flush`."""
        if len(data):
            await self._ask(_WRITE, offset, len(data), data=data)

    async def zero(self, offset: int, length: int) -> None:
        """Durable after `flush`."""
        end = offset + length
        for start in range(offset, end, _SPAN_BYTES_MAX):
            await self._ask(_WRITE_ZEROES, start, min(end - start, _SPAN_BYTES_MAX))

    async def flush(self) -> None:
        """Bring what has been written to stable storage."""
        await self._ask(_FLUSH, 0, 0)

    async def status(self, offset: int, length: int) -> list[Run]:
        """What the context says of all of this part."""
        runs, end = [], offset + length
        while offset < end:
            said = await self._ask(_BLOCK_STATUS, offset, min(end - offset, _SPAN_BYTES_MAX))
            before = offset
            for count, flags in _STATUS.iter_unpack(said[4:]):
                if offset < end:
                    runs.append(Run(offset, min(count, end - offset), flags))
                    offset += count
            if offset == before:
                raise self._gone("it told nothing of its blocks")
        return runs

    async def _ask(
        self, kind: int, offset: int, length: int, *, flags: int = 0, data: bytes | memoryview = b""
    ) -> bytes:
        if self.lost.is_set():
            raise self._gone("it was closed")
        handle = next(self._handles)
        answer: asyncio.Future[bytes] = self._loop.create_future()
        self._waiting[handle] = answer
        head = _REQUEST.pack(_REQUEST_MAGIC, flags, kind, handle, offset, length)
        self._sender.submit(partial(self._send, head, data))
        return await answer

    def _send(self, head: bytes, data: bytes | memoryview) -> None:
        try:
            self._way.sendall(head)
            if len(data):
                self._way.sendall(data)
        except OSError as error:
            self._tell(self._lose, str(error))

    def _receive(self) -> None:
        open_ones: dict[int, bytes | OSError] = {}
        try:
            while True:
                handle, done, outcome = _next_reply(self._way)
                before = open_ones.pop(handle, b"")
                if isinstance(before, OSError) or not outcome:
                    outcome = before
                if done:
                    self._tell(self._answer, handle, outcome)
                else:
                    open_ones[handle] = outcome
        except (OSError, EOFError, struct.error) as error:
            self._tell(self._lose, str(error))

    def _tell(self, function: Callable[..., None], *arguments: object) -> None:
        with suppress(RuntimeError):  # the event loop has ended
            self._loop.call_soon_threadsafe(function, *arguments)

    def _answer(self, handle: int, outcome: bytes | OSError) -> None:
        answer = self._waiting.pop(handle, None)
        if answer is None or answer.done():
            return
        if not isinstance(outcome, OSError):
            answer.set_result(outcome)
        elif outcome.errno == errno.ESHUTDOWN:
            answer.set_exception(self._gone("it ends"))
        else:
            code = Code.RESOURCE_EXHAUSTED if outcome.errno == errno.ENOSPC else None
            message = f"{self._what}: {outcome.strerror}"
            answer.set_exception(BlixardError(code or Code.FAILED_PRECONDITION, message))

    def _lose(self, why: str) -> None:
        self.lost.set()
        waiting, self._waiting = self._waiting, {}
        for answer in waiting.values():
            if not answer.done():
                answer.set_exception(self._gone(why))

    def _gone(self, why: str) -> BlixardError:
        return BlixardError(Code.CONFLICT, f"QEMU does not serve {self._what} any more: {why}")


def dial(path: Path) -> socket.socket:
    """A connection to a socket that somebody listens on; raises OSError."""
    door = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    way = socket.socket(socket.AF_UNIX)
    try:
        way.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        way.settimeout(HANDSHAKE_SECONDS)
        way.connect(f"/proc/self/fd/{door}")  # no link is followed, and no name is too long
    except OSError:
        way.close()
        raise
    finally:
        os.close(door)
    return way


def _shake_hands(way: socket.socket, export: str, context: str) -> int:
    """The size of the export."""
    if _GREETING.unpack(_exactly(way, _GREETING.size))[:2] != (b"NBDMAGIC", b"IHAVEOPT"):
        raise EOFError("it does not speak NBD")
    way.sendall(struct.pack(">I", _FIXED_NEWSTYLE))
    _option(way, _STRUCTURED_REPLY, b"")
    if context:
        asked = _counted(export) + struct.pack(">I", 1) + _counted(context)
        if not any(kind == _META_CONTEXT for kind, _ in _option(way, _SET_META_CONTEXT, asked)):
            raise EOFError(f"it does not tell {context}")
    for kind, said in _option(way, _GO, _counted(export) + b"\0\0"):
        if kind == _INFO and said[:2] == b"\0\0":
            way.settimeout(None)
            return int.from_bytes(said[2:10], "big")
    raise EOFError("it does not tell its size")


def _option(way: socket.socket, option: int, data: bytes) -> list[tuple[int, bytes]]:
    way.sendall(_OPTION.pack(b"IHAVEOPT", option, len(data)) + data)
    replies: list[tuple[int, bytes]] = []
    while True:
        _, _, kind, length = _OPTION_REPLY.unpack(_exactly(way, _OPTION_REPLY.size))
        said = _exactly(way, length)
        if kind & _REFUSED:
            raise EOFError(said.decode(errors="replace") or f"it refuses option {option}")
        if kind == _ACK:
            return replies
        replies.append((kind, said))


def _next_reply(way: socket.socket) -> tuple[int, bool, bytes | OSError]:
    """The handle, whether that is the last word to it, and what it says."""
    magic, word, handle = _REPLY.unpack(_exactly(way, _REPLY.size))
    if magic == _SIMPLE_MAGIC:
        return handle, True, OSError(word, os.strerror(word)) if word else b""
    if magic != _CHUNK_MAGIC:
        raise EOFError("it does not speak NBD")
    done, kind = bool(word >> 16 & _DONE), word & 0xFFFF
    length = int.from_bytes(_exactly(way, 4), "big")
    if kind == _DATA_CHUNK:
        _exactly(way, 8)  # its offset, which is the one asked for
        return handle, done, _exactly(way, length - 8)
    said = _exactly(way, length)
    if kind & _ERROR_CHUNK:
        number = int.from_bytes(said[:4], "big")
        return handle, done, OSError(number, os.strerror(number))
    return handle, done, said if kind == _STATUS_CHUNK else b""


def _exactly(way: socket.socket, count: int) -> bytes:
    if not 0 <= count <= _CHUNK_BYTES_MAX:
        raise EOFError(f"it announces {count} bytes")
    data = b""
    while len(data) < count:
        more = way.recv(count - len(data), socket.MSG_WAITALL)
        if not more:
            raise EOFError("it has hung up")
        data += more
    return data


def _counted(text: str) -> bytes:
    return struct.pack(">I", len(text.encode())) + text.encode()
