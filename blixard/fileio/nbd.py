"""Defines the wire format of the NBD protocol, as far as Blixard's client and server use it.

Source: https://github.com/NetworkBlockDevice/nbd/blob/master/doc/proto.md
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

GREETING = struct.Struct(">8s8sH")  # both magic strings; the server's flags
OPTION = struct.Struct(">8sII")  # magic; option; length
OPTION_REPLY = struct.Struct(">QIII")  # magic; option; reply type; length
REQUEST = struct.Struct(">IHHQQI")  # magic; flags; command; handle; offset; length
REPLY = struct.Struct(">IIQ")  # magic; the error, or a chunk's flags and type; handle

SERVER_MAGIC, OPTION_MAGIC, OPTION_REPLY_MAGIC = b"NBDMAGIC", b"IHAVEOPT", 0x3E889045565A9
REQUEST_MAGIC, SIMPLE_REPLY_MAGIC, CHUNK_MAGIC = 0x25609513, 0x67446698, 0x668E33EF

FIXED_NEWSTYLE = 1
OPT_ABORT, OPT_INFO, OPT_GO, OPT_STRUCTURED_REPLY, OPT_SET_META_CONTEXT = 2, 6, 7, 8, 10
REP_ACK, REP_INFO, REP_META_CONTEXT, REP_ERROR = 1, 3, 4, 1 << 31
REP_UNSUPPORTED = REP_ERROR | 1
CMD_READ, CMD_WRITE, CMD_DISCONNECT, CMD_FLUSH = 0, 1, 2, 3
CMD_TRIM, CMD_CACHE, CMD_WRITE_ZEROES, CMD_BLOCK_STATUS = 4, 5, 6, 7
DONT_FRAGMENT = 4
_DONE = 1
_HOLE = struct.Struct(">QI")
_DATA_CHUNK, _HOLE_CHUNK, _STATUS_CHUNK, _ERROR_CHUNK = 1, 2, 5, 1 << 15

PAYLOAD_BYTES_MAX = 32 << 20
"""The largest payload that the protocol allows without negotiation."""


class NbdError(Exception):
    """A request has failed with an errno. ECONNRESET stands for a lost or unusable connection.

    This is not an OSError, which the code of a backup store would attribute to the store.
    """

    def __init__(self, number: int, message: str = "") -> None:
        super().__init__(message or os.strerror(number))
        self.number = number


class ReplyChunk(NamedTuple):
    """A part of a reply. `data` is empty for a hole, and only a read's chunks have a range."""

    data: bytes
    offset: int = 0
    length: int = 0


def receive_exactly(sock: socket.socket, count: int) -> bytes:
    """Receive `count` bytes.

    :raises EOFError: if the peer closes the connection, or if `count` is out of range. `count` can
        be a length that the peer has sent.
    :raises OSError: on a socket error.
    """
    if not 0 <= count <= PAYLOAD_BYTES_MAX:
        raise EOFError(f"the peer announced an invalid length of {count} bytes")
    data = b""
    while len(data) < count:
        chunk = sock.recv(count - len(data), socket.MSG_WAITALL)
        if not chunk:
            raise EOFError("the peer closed the connection")
        data += chunk
    return data


def receive_replies(sock: socket.socket) -> Iterator[tuple[int, list[ReplyChunk] | NbdError]]:
    """Yield the handle and the outcome of each completed request. Raises like `receive_exactly`."""
    unfinished: dict[int, list[ReplyChunk] | NbdError] = {}
    while True:
        handle, done, chunk = _read_reply(sock)
        outcome = unfinished.pop(handle, [])
        if isinstance(outcome, list) and isinstance(chunk, NbdError):
            outcome = chunk
        elif isinstance(outcome, list) and isinstance(chunk, ReplyChunk):
            outcome.append(chunk)
        if done:
            yield handle, outcome
        else:
            unfinished[handle] = outcome


def join_chunks(chunks: Iterable[ReplyChunk], offset: int, length: int) -> bytes:
    """Return the data of a read. Raises `NbdError` unless the chunks cover exactly that range."""
    ordered, received = sorted(chunks, key=lambda chunk: chunk.offset), 0
    for chunk in ordered:
        if chunk.offset != offset + received or not chunk.length:
            raise NbdError(errno.ECONNRESET, "the reply has a gap or an overlap")
        received += chunk.length
    if received != length:
        raise NbdError(errno.ECONNRESET, f"received {received} bytes instead of {length}")
    return b"".join(chunk.data or bytes(chunk.length) for chunk in ordered)


def _read_reply(sock: socket.socket) -> tuple[int, bool, ReplyChunk | NbdError | None]:
    """Read a reply. Return its handle, whether it is the final chunk, and its payload or error."""
    magic, error_or_flags, handle = REPLY.unpack(receive_exactly(sock, REPLY.size))
    if magic == SIMPLE_REPLY_MAGIC:
        return (handle, True, NbdError(error_or_flags) if error_or_flags else None)
    if magic != CHUNK_MAGIC:
        raise EOFError("the server does not use the NBD protocol")
    done, kind = bool(error_or_flags >> 16 & _DONE), error_or_flags & 0xFFFF
    length = int.from_bytes(receive_exactly(sock, 4), "big")
    if kind == _DATA_CHUNK:
        offset = int.from_bytes(receive_exactly(sock, 8), "big")
        return handle, done, ReplyChunk(receive_exactly(sock, length - 8), offset, length - 8)
    payload = receive_exactly(sock, length)
    if kind == _HOLE_CHUNK:
        return handle, done, ReplyChunk(b"", *_HOLE.unpack(payload))
    if kind & _ERROR_CHUNK:
        number = int.from_bytes(payload[:4], "big")
        return handle, done, NbdError(number)
    return handle, done, ReplyChunk(payload) if kind == _STATUS_CHUNK else None
