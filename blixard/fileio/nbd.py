"""Defines the wire format of the NBD protocol, as far as Blixard's client and server use it.

Source: https://github.com/NetworkBlockDevice/nbd/blob/master/doc/proto.md
"""

from __future__ import annotations

import socket
import struct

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
CMD_CACHE, CMD_WRITE_ZEROES, CMD_BLOCK_STATUS = 5, 6, 7

PAYLOAD_BYTES_MAX = 32 << 20
"""The largest payload that the protocol allows without negotiation."""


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
