# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Forwards an NBD connection, and replaces the zeros in the server's replies with hole chunks.

qemu-nbd knows only the holes that the storage reports, and an LVM or ZFS volume reports none.
Source: https://github.com/NetworkBlockDevice/nbd/blob/master/doc/proto.md
"""

from __future__ import annotations

import struct
from typing import Callable, Iterator

Read = Callable[[int], bytes]
"""Returns exactly the given number of bytes, or raises EOFError."""

_GREETING_BYTES, _CLIENT_FLAGS_BYTES = 18, 4
_REQUEST = struct.Struct(">IHHQQI")  # magic; flags; command; handle; offset; length
_CHUNK = struct.Struct(">IHHQI")  # magic; flags; type; handle; length
_HOLE = struct.Struct(">QI")  # offset; length
_OPTION_MAGIC, _OPTION_REPLY_MAGIC = b"IHAVEOPT", bytes.fromhex("0003e889045565a9")
_SIMPLE_REPLY_MAGIC, _CHUNK_MAGIC = bytes.fromhex("67446698"), bytes.fromhex("668e33ef")
_SHORTEST_HEADER_BYTES = 16
_CMD_READ, _CMD_WRITE = 0, 1
_DONT_FRAGMENT = 4
_DATA_CHUNK, _HOLE_CHUNK = 1, 2
_PAYLOAD_BYTES_MAX = 33 << 20
_ZERO_BLOCK = bytes(4096)


class SparseFilter:
    """The two directions of a connection whose client negotiates structured replies."""

    def __init__(self) -> None:
        # A client that forbids fragmented replies gets no holes.
        self._may_fragment = True

    def requests(self, read: Read) -> Iterator[bytes]:
        """Yield the client's messages unchanged."""
        yield read(_CLIENT_FLAGS_BYTES)
        while True:
            header = read(_SHORTEST_HEADER_BYTES)
            has_payload = header.startswith(_OPTION_MAGIC)
            if not has_payload:
                header += read(_REQUEST.size - len(header))
                flags, command = _REQUEST.unpack(header)[1:3]
                has_payload = command == _CMD_WRITE
                if command == _CMD_READ and flags & _DONT_FRAGMENT:
                    self._may_fragment = False
            yield header + _payload(read, header) if has_payload else header

    def replies(self, read: Read) -> Iterator[bytes]:
        """Yield the server's messages without their blocks of zeros."""
        yield read(_GREETING_BYTES)
        while True:
            header = read(_SHORTEST_HEADER_BYTES)
            if header.startswith(_SIMPLE_REPLY_MAGIC):
                yield header
                continue
            if not header.startswith((_OPTION_REPLY_MAGIC, _CHUNK_MAGIC)):
                raise EOFError("the reply has an unknown type")
            header += read(_CHUNK.size - len(header))  # the header of an option's reply has the same size
            payload = _payload(read, header)
            is_data = header.startswith(_CHUNK_MAGIC) and _CHUNK.unpack(header)[2] == _DATA_CHUNK
            yield b"".join(_split(header, payload)) if is_data and self._may_fragment else header + payload


def _payload(read: Read, header: bytes) -> bytes:
    length = int.from_bytes(header[-4:], "big")
    if length > _PAYLOAD_BYTES_MAX:
        raise EOFError("the message is too long")
    return read(length)


def _split(header: bytes, payload: bytes) -> Iterator[bytes]:
    """Yield the data and hole chunks that replace one data chunk."""
    magic, last_flags, kind, handle = _CHUNK.unpack(header)[:4]
    offset, data = int.from_bytes(payload[:8], "big"), payload[8:]
    start = 0
    while start < len(data):
        is_hole, stop = data.startswith(_ZERO_BLOCK, start), start
        while stop < len(data) and data.startswith(_ZERO_BLOCK, stop) == is_hole:
            stop += len(_ZERO_BLOCK)
        stop = min(stop, len(data))
        flags = last_flags if stop == len(data) else 0  # only the last chunk may end the reply
        if is_hole:
            yield _CHUNK.pack(magic, flags, _HOLE_CHUNK, handle, _HOLE.size) + _HOLE.pack(offset + start, stop - start)
        else:
            yield _CHUNK.pack(magic, flags, kind, handle, 8 + stop - start) + (offset + start).to_bytes(8, "big")
            yield data[start:stop]
        start = stop
