"""Implements the subset of SFTP needed to read a file: packets and pipelined reads. No I/O.

Source: draft-ietf-secsh-filexfer-02 (version 3, as used by OpenSSH). paramiko's own SFTP client is
not used, because it accepts packets of any length and mishandles short reads when pipelining.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass

VERSION = 3
INIT, VERSION_REPLY, OPEN, CLOSE, READ, FSTAT, STAT = 1, 2, 3, 4, 5, 8, 17
STATUS, HANDLE, DATA, ATTRS = 101, 102, 103, 105
OK, EOF, NO_SUCH_FILE, FORBIDDEN = 0, 1, 2, 3
OPEN_TO_READ = 1

READ_BYTES = 32 << 10
"""The size of one read request: the largest that every server supports (section 3)."""

READ_AHEAD_REQUESTS = 64
"""The number of outstanding reads: 2 MiB, enough for 160 Mbit/s at a round trip of 100 ms."""

PACKET_BYTES_MAX = 256 << 10
_ATTR_SIZE, _ATTR_OWNER, _ATTR_MODE, _ATTR_TIMES = 1, 2, 4, 8


class ProtocolError(Exception):
    """The server violated the protocol. The message never quotes the server."""


@dataclass(frozen=True)
class Packet:
    """A reply. `id` is the request ID, or the protocol version in a VERSION_REPLY."""

    kind: int
    id: int
    payload: bytes

    @property
    def status(self) -> int:
        """The code of a STATUS reply. The server's accompanying text is ignored."""
        return int(_unpack(">I", self.payload)[0])

    @property
    def string(self) -> bytes:
        """The string in a HANDLE or DATA reply."""
        (length,) = _unpack(">I", self.payload)
        if len(self.payload) < 4 + length:
            raise ProtocolError("a reply is shorter than its declared length")
        return self.payload[4 : 4 + length]


@dataclass(frozen=True)
class Attributes:
    """The attributes of a file. A field is None if the server omitted it."""

    size: int | None = None
    mode: int | None = None
    modified: int | None = None


def encode_request(kind: int, id_: int, *fields: bytes | int) -> bytes:
    """Encode a request.

    A `bytes` field becomes an SFTP string, and an `int` field becomes a uint32. For an INIT
    request, `id_` is the protocol version.
    """
    body = struct.pack(">BI", kind, id_)
    for value in fields:
        body += struct.pack(">I", value if isinstance(value, int) else len(value))
        body += b"" if isinstance(value, int) else value
    return struct.pack(">I", len(body)) + body


def encode_read_request(id_: int, handle: bytes, offset: int, length: int) -> bytes:
    """Encode a request to read part of a file."""
    return encode_request(READ, id_, handle, offset >> 32, offset & 0xFFFFFFFF, length)


class PacketDecoder:
    """Splits a byte stream into reply packets."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[Packet]:
        """Yield the replies that `data` completes.

        :raises ProtocolError: for an invalid length.
        """
        self._buffer += data
        while len(self._buffer) >= 4:
            (length,) = struct.unpack_from(">I", self._buffer)
            if not 5 <= length <= PACKET_BYTES_MAX:
                raise ProtocolError(f"a reply has an invalid length of {length} bytes")
            if len(self._buffer) < 4 + length:
                return
            kind, id_ = struct.unpack_from(">BI", self._buffer, 4)
            payload = bytes(self._buffer[9 : 4 + length])
            del self._buffer[: 4 + length]
            yield Packet(kind, id_, payload)


def decode_attributes(packet: Packet) -> Attributes:
    """Decode an ATTRS reply.

    :raises ProtocolError: if the reply is truncated.
    """
    (flags,), offset = _unpack(">I", packet.payload), 4
    size = mode = modified = None
    if flags & _ATTR_SIZE:
        (size,), offset = _unpack(">Q", packet.payload, offset), offset + 8
    if flags & _ATTR_OWNER:
        offset += 8
    if flags & _ATTR_MODE:
        (mode,), offset = _unpack(">I", packet.payload, offset), offset + 4
    if flags & _ATTR_TIMES:
        _, modified = _unpack(">II", packet.payload, offset)
    return Attributes(size=size, mode=mode, modified=modified)


class ReadAhead:
    """Pipelines the reads of one file, starting at `offset`, and returns the data in order.

    :param stop: the expected file length, at which reading stops, or None to read until EOF.
    """

    def __init__(self, offset: int, stop: int | None) -> None:
        self._next_offset = offset
        self._stop = stop
        self._reads: deque[_Read] = deque()
        self._id = 1000  # far from the IDs of the other requests
        self.ended = False

    def next_requests(self) -> Iterator[tuple[int, int, int]]:
        """Yield the requests to send now, as ``(id, offset, length)``."""
        for read in self._reads:
            if read.id == 0:
                read.id = self._new_id()
                yield read.id, read.offset, read.length
        while len(self._reads) < READ_AHEAD_REQUESTS and not self.ended:
            length = (
                READ_BYTES
                if self._stop is None
                else min(READ_BYTES, self._stop - self._next_offset)
            )
            if length <= 0:
                return
            read = _Read(self._next_offset, length, self._new_id())
            self._reads.append(read)
            self._next_offset += length
            yield read.id, read.offset, read.length

    @property
    def is_done(self) -> bool:
        """Whether all data has been returned."""
        return not self._reads and (self.ended or self._next_offset == self._stop)

    def on_reply(self, packet: Packet) -> None:
        """Record the reply to a read request.

        :raises ProtocolError: if the reply is unexpected, an error, or longer than requested.
        """
        read = next((read for read in self._reads if read.id == packet.id), None)
        if read is None or read.data is not None:
            raise ProtocolError("a reply matches no request")
        if packet.kind == DATA and 0 < len(packet.string) <= read.length:
            read.data = packet.string
        elif packet.kind == STATUS and packet.status == EOF:
            read.data = b""
        elif packet.kind == STATUS:
            raise ProtocolError(f"a read failed on the server with status {packet.status}")
        else:
            raise ProtocolError("the reply to a read request is invalid")

    def take_data(self) -> Iterator[bytes]:
        """Yield the contiguous data received since the last call."""
        while self._reads and (data := self._reads[0].data) is not None:
            read = self._reads.popleft()
            if not data:  # EOF: the replies to reads beyond the end are not needed
                self.ended = True
                self._reads.clear()
                return
            if len(data) < read.length:  # a short read is allowed anywhere (section 6.4)
                rest = _Read(read.offset + len(data), read.length - len(data), 0)
                self._reads.appendleft(rest)
            yield data

    def _new_id(self) -> int:
        self._id = self._id % 0x7FFFFFFF + 1
        return self._id


@dataclass
class _Read:
    """A pending read. `id` is 0 until the request is sent, and `data` is empty at EOF."""

    offset: int
    length: int
    id: int
    data: bytes | None = None


def _unpack(layout: str, payload: bytes, offset: int = 0) -> tuple[int, ...]:
    try:
        return struct.unpack_from(layout, payload, offset)
    except struct.error:
        raise ProtocolError("a reply is truncated") from None
