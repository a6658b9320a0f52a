"""What a VM's node and a holder say to each other, over a connection that is for one checkpoint.

The holder begins with `Has`. The sender gives a `Plan`, the pieces, and `End`; the holder answers
`Stored`, or `Failed` at any time. A sender that gives way just ends the connection.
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
from blixard.model.errors import BlixardError, Code
from blixard.standby.index import Point
from blixard.standby.pieces import PIECE_BYTES, Piece
from blixard.vm.checkpoints import Extent

_LENGTHS = struct.Struct(">II")
_HEAD_BYTES_MAX = 256 << 20
"""A plan for every other block of 2 TiB."""
_BODY_BYTES_MAX = 16 << 20
_STEP_BYTES = 256 << 10
"""Who takes so much within the patience is slow, and not frozen."""
_SMALL_BYTES = 16 << 10
"""What is shorter is decoded on the event loop."""


class _Message(msgspec.Struct, frozen=True, array_like=True, tag=True):
    pass


class Has(_Message, frozen=True):
    """The whole copy, and the checkpoint from which to go on with what is owed of it."""

    whole: Point | None
    size_bytes: int
    newest: Point | None
    owed: dict[str, list[Extent]]


class Plan(_Message, frozen=True):
    """What makes the holder whole at a checkpoint. The disks in `new` begin anew.

    The boot state follows, unless the holder has it.
    """

    point: Point
    new: set[str]
    extents: dict[str, list[Extent]]


class End(_Message, frozen=True):
    """All pieces were sent."""


class Stored(_Message, frozen=True):
    """The checkpoint is whole and durable. The copy takes so much of the holder's disk."""

    size_bytes: int


class Failed(_Message, frozen=True):
    """Why the holder takes no more."""

    code: Code
    message: str


Message = Has | Plan | Piece | End | Stored | Failed
Expected = TypeVar("Expected", bound=Message)
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class Broken(BlixardError):
    """The connection has ended, or the other end does nothing."""

    def __init__(self, why: str) -> None:
        super().__init__(Code.UNAVAILABLE, why)


class Wire:
    """Messages over a socket, which it does not close. `sent_bytes` counts all that was sent."""

    def __init__(self, connected: socket.socket, peer: str) -> None:
        connected.setblocking(False)
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, PIECE_BYTES)
        self._socket = connected
        self.peer = peer
        self.sent_bytes = 0

    async def send(self, message: Message, body: bytes = b"", *, patience: float) -> None:
        """:raises Broken: also where the other end takes nothing for `patience` seconds."""
        encode = partial(msgspec.msgpack.encode, message)
        head = await in_thread(encode) if isinstance(message, Has | Plan) else encode()
        loop = asyncio.get_running_loop()
        try:
            for part in (_LENGTHS.pack(len(head), len(body)) + head, body):
                for start in range(0, len(part), _STEP_BYTES):
                    async with asyncio.timeout(patience):
                        step = memoryview(part)[start : start + _STEP_BYTES]
                        await loop.sock_sendall(self._socket, step)
                    self.sent_bytes += len(step)
        except TimeoutError:
            raise Broken(f"{self.peer} has taken nothing for {patience:g} seconds") from None
        except OSError as error:
            raise self._ended() from error

    async def receive(self, *, patience: float | None) -> tuple[Message, memoryview]:
        """The next message and its body. :raises BlixardError: `Broken`, or what `Failed` says."""
        head_bytes, body_bytes = _LENGTHS.unpack(await self._read(_LENGTHS.size, patience))
        if head_bytes > _HEAD_BYTES_MAX or body_bytes > _BODY_BYTES_MAX:
            raise self.nonsense()
        frame = await self._read(head_bytes + body_bytes, patience)
        decode = partial(_decoder.decode, frame[:head_bytes])
        try:
            message = decode() if head_bytes < _SMALL_BYTES else await in_thread(decode)
        except (msgspec.DecodeError, UnicodeError) as error:
            raise self.nonsense() from error
        if isinstance(message, Failed):
            raise BlixardError(message.code, message.message)
        return message, frame[head_bytes:]

    async def expect(
        self, kind: type[Expected], *, patience: float | None
    ) -> tuple[Expected, memoryview]:
        """As `receive`, where only one kind makes sense."""
        message, body = await self.receive(patience=patience)
        if not isinstance(message, kind):
            raise self.nonsense()
        return message, body

    def cut(self) -> None:
        """End the connection, for whoever waits on it too."""
        with suppress(OSError):  # it has ended
            self._socket.shutdown(socket.SHUT_RDWR)

    def nonsense(self) -> BlixardError:
        """What to raise where the other end does not keep to this."""
        return BlixardError(Code.INVALID_ARGUMENT, f"{self.peer} sent what makes no sense")

    async def _read(self, count: int, patience: float | None) -> memoryview:
        loop = asyncio.get_running_loop()
        left = whole = memoryview(bytearray(count))
        try:
            while left:
                async with asyncio.timeout(patience):
                    got = await loop.sock_recv_into(self._socket, left)
                if not got:
                    raise self._ended()
                left = left[got:]
        except TimeoutError:
            raise Broken(f"{self.peer} has said nothing for {patience:g} seconds") from None
        except OSError as error:
            raise self._ended() from error
        return whole

    def _ended(self) -> Broken:
        return Broken(f"the connection with {self.peer} has ended")
