"""Defines the replication protocol between a VM's node and a replica node.

Each connection carries one checkpoint. The replica node starts with `Has`. The sender sends a
`Plan`, the pieces, and `End`. The replica node replies `Stored`, or `Failed` at any time. If
another job, such as a backup, needs the VM's disks, the sender just closes the connection.

If the replica node has an earlier copy of a disk that needs a full transfer, the sender sends an
`Offer` in place of each piece. The answer is `Missing`, and a piece with only those blocks follows.

If the disks are still as in the replica, the sender sends `Unchanged` in place of a plan. The
answer is `Stored`, and neither node writes anything.

Older versions ignore additional fields at the end of a message, so a new field needs a default.

A checkpoint is a point in time of a VM's disks, from which a dirty bitmap tracks changes. A piece
is the unit of transfer: some extents of one disk, with their data and a digest. The boot state is a
VM's firmware variables and TPM state.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from contextlib import suppress
from functools import partial
from typing import TypeVar

import msgspec

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.checkpoints import Extent
from blixard.model.errors import BlixardError, Code
from blixard.replication.index import ReplicaCheckpoint
from blixard.replication.pieces import PIECE_BYTES, Piece

_LENGTHS = struct.Struct(">II")
_HEAD_BYTES_MAX = 256 << 20
"""Large enough for a plan that lists every second block of a 2 TiB disk."""
_BODY_BYTES_MAX = 16 << 20
_STEP_BYTES = 256 << 10
"""The send timeout restarts after this many bytes, so that a slow peer does not count as hung."""
_INLINE_DECODE_BYTES = 16 << 10
"""Shorter messages are decoded on the event loop instead of in a thread."""


class _Message(msgspec.Struct, frozen=True, array_like=True, tag=True):
    pass


class Has(_Message, frozen=True):
    """The replica node's state, which it sends first.

    `whole` is the newest checkpoint that the node has received completely, and `size_bytes` is the
    replica's disk usage. `newest` is the checkpoint to continue from: a partly received one if
    there is any, or else `whole`. `owed` has the extents that `newest` still lacks.
    `bases` has the keys of the disks for which the node accepts offers.
    """

    whole: ReplicaCheckpoint | None
    size_bytes: int
    newest: ReplicaCheckpoint | None
    owed: dict[str, list[Extent]]
    bases: frozenset[str] = frozenset()


class Plan(_Message, frozen=True):
    """The extents that the sender will send for a checkpoint. Disks in `new` are sent in full.

    The message's body is the boot state, unless the replica node already has the same boot state.
    """

    point: ReplicaCheckpoint
    new: set[str]
    extents: dict[str, list[Extent]]


class Unchanged(_Message, frozen=True):
    """The replica's complete checkpoint is still up to date. Never sent before level 24."""


class Offer(_Message, frozen=True):
    """The extents of a piece, and the checksums of its non-zero blocks by offset."""

    disk: str
    extents: list[Extent]
    checksums: dict[int, bytes]


class Missing(_Message, frozen=True):
    """The extents of the oldest unanswered offer that the replica node does not have."""

    extents: list[Extent]


class End(_Message, frozen=True):
    """All pieces were sent."""


class Stored(_Message, frozen=True):
    """The checkpoint is complete and durable. `size_bytes` is the replica's disk usage.

    `full_read_reason` says why a failover would read the whole replica before the start, or is ''.
    """

    size_bytes: int
    full_read_reason: str = ""


class Failed(_Message, frozen=True):
    """The error with which the replica node ends the transfer."""

    code: Code
    message: str
    reason: str = ""


Message = Has | Plan | Unchanged | Piece | Offer | Missing | End | Stored | Failed
Expected = TypeVar("Expected", bound=Message)
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class ConnectionLostError(BlixardError):
    """The connection has closed or timed out."""

    def __init__(self, reason: str) -> None:
        super().__init__(Code.UNAVAILABLE, reason)


class ReplicationConnection:
    """Exchanges messages over a socket, which it does not close. `sent_bytes` counts all bytes."""

    def __init__(self, sock: socket.socket, peer: str) -> None:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, PIECE_BYTES)
        self._socket = sock
        self.peer = peer
        self.sent_bytes = 0

    async def send(self, message: Message, body: bytes = b"", *, timeout_seconds: float) -> None:
        """Send a message.

        :raises ConnectionLostError: if the connection closes, or the peer accepts no data for
            `timeout_seconds`.
        """
        encode = partial(msgspec.msgpack.encode, message)
        is_long = isinstance(message, Plan) or (isinstance(message, Has) and message.owed)
        head = await in_thread(encode) if is_long else encode()
        loop = asyncio.get_running_loop()
        try:
            for part in (_LENGTHS.pack(len(head), len(body)) + head, body):
                for start in range(0, len(part), _STEP_BYTES):
                    async with asyncio.timeout(timeout_seconds):
                        step = memoryview(part)[start : start + _STEP_BYTES]
                        await loop.sock_sendall(self._socket, step)
                    self.sent_bytes += len(step)
        except TimeoutError:
            raise ConnectionLostError(
                f"{self.peer} has accepted no data for {timeout_seconds:g} seconds"
            ) from None
        except OSError as error:
            raise self._closed_error() from error

    async def receive(self, *, timeout_seconds: float | None) -> tuple[Message, memoryview]:
        """Return the next message and its body.

        :raises BlixardError: `ConnectionLostError`, or the error in a `Failed` message.
        """
        head_bytes, body_bytes = _LENGTHS.unpack(await self._read(_LENGTHS.size, timeout_seconds))
        if head_bytes > _HEAD_BYTES_MAX or body_bytes > _BODY_BYTES_MAX:
            raise self.protocol_error()
        frame = await self._read(head_bytes + body_bytes, timeout_seconds)
        decode = partial(_decoder.decode, frame[:head_bytes])
        try:
            message = decode() if head_bytes < _INLINE_DECODE_BYTES else await in_thread(decode)
        except (msgspec.DecodeError, UnicodeError) as error:
            raise self.protocol_error() from error
        if isinstance(message, Failed):
            raise BlixardError(message.code, message.message, reason=message.reason)
        return message, frame[head_bytes:]

    async def expect(
        self, kind: type[Expected], *, timeout_seconds: float | None
    ) -> tuple[Expected, memoryview]:
        """Like `receive`, but any other kind of message is a protocol error."""
        message, body = await self.receive(timeout_seconds=timeout_seconds)
        if not isinstance(message, kind):
            raise self.protocol_error()
        return message, body

    def shut_down(self) -> None:
        """Shut the connection down, which also wakes any task that waits on it."""
        with suppress(OSError):  # already closed
            self._socket.shutdown(socket.SHUT_RDWR)

    def protocol_error(self) -> BlixardError:
        """Return the error for a protocol violation by the peer."""
        return BlixardError(
            Code.INVALID_ARGUMENT, f"{self.peer} sent an invalid replication message"
        )

    async def _read(self, count: int, timeout_seconds: float | None) -> memoryview:
        loop = asyncio.get_running_loop()
        unfilled = buffer = memoryview(bytearray(count))
        try:
            while unfilled:
                async with asyncio.timeout(timeout_seconds):
                    received = await loop.sock_recv_into(self._socket, unfilled)
                if not received:
                    raise self._closed_error()
                unfilled = unfilled[received:]
        except TimeoutError:
            raise ConnectionLostError(
                f"{self.peer} has sent no data for {timeout_seconds:g} seconds"
            ) from None
        except OSError as error:
            raise self._closed_error() from error
        return buffer

    def _closed_error(self) -> ConnectionLostError:
        return ConnectionLostError(f"the connection to {self.peer} was closed")
