"""Negotiates image transfers between two daemons over a peer stream.

The fetching node sends a `_Wanted`. If that message requests a data channel, the reply is an
`_Offered`. Otherwise the peer stream carries the transfer: both daemons relay the bytes of their
transfer processes (movers).
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import suppress
from typing import Annotated

import msgspec
import structlog

from blixard.aiokit.tasks import spawn
from blixard.daemon.host.channel_identity import host_of, peer_of
from blixard.dataplane.channel.tickets import TICKET_BYTES
from blixard.images.blobs.layout import check_sha256
from blixard.images.mover.keeper import Keeper
from blixard.images.mover.ports import Offer
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.member import MemberRecord
from blixard.model.transfer import Carrier
from blixard.transport.lines import IMAGE, Line, Lines

ANSWER_SECONDS = 10.0
"""Time a peer has to respond on one transport before the next transport is tried."""
GOODBYE_SECONDS = 10.0
PIECE_BYTES = 256 * 1024


class _Wanted(msgspec.Struct, frozen=True, array_like=True):
    """An image request. `carrier` is LANE for a data channel, else the stream's own transport."""

    sha256: str
    carrier: Carrier


class _Offered(msgspec.Struct, frozen=True, array_like=True):
    """A data channel offer. Empty `host`: use the member's address. `port` 0: no listener."""

    host: Annotated[str, msgspec.Meta(max_length=253)]
    port: Annotated[int, msgspec.Meta(ge=0, le=65535)]
    ticket: Annotated[bytes, msgspec.Meta(max_length=TICKET_BYTES)]


_log = structlog.get_logger(__name__)
_encode = msgspec.msgpack.Encoder().encode
_wanted = msgspec.msgpack.Decoder(_Wanted)
_offered = msgspec.msgpack.Decoder(_Offered)


class ImageWays:
    """Implements `blixard.images.mover.ports.Ways`.

    :param lines: the peer streams of each transport, in order of preference.
    :param member: looks up a member by name; returns None if unknown.
    """

    def __init__(
        self,
        cluster_id: str,
        lines: Sequence[tuple[Carrier, Lines]],
        member: Callable[[str], MemberRecord | None],
    ) -> None:
        self._cluster_id = cluster_id
        self._lines = lines
        self._member = member

    async def ask(self, peer: str, sha256: str) -> Offer | None:
        """As Ways.ask."""
        member = self._found(peer)
        line, _ = await self._open(member, sha256, Carrier.LANE)
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                offered = _offered.decode(await line.read())
        except TimeoutError as error:
            raise _silent(peer) from error
        except msgspec.MsgspecError as error:
            raise BlixardError(
                Code.UNAVAILABLE, f"{peer} sent an invalid reply: {error}"
            ) from error
        finally:
            line.close()
        if not offered.port:
            return None
        host = await host_of(offered.host, member)
        identity = peer_of(self._cluster_id, member)
        return Offer(peer=identity, host=host, port=offered.port, ticket=offered.ticket)

    async def carry(self, peer: str, sha256: str) -> tuple[socket.socket, Carrier]:
        """As Ways.carry."""
        line, carrier = await self._open(self._found(peer), sha256, None)
        daemon_end, mover_end = _pair()
        spawn(_carry(line, daemon_end), name=f"image from {peer}", on_failure=_ended)
        return mover_end, carrier

    def _found(self, peer: str) -> MemberRecord:
        member = self._member(peer)
        if member is None:
            raise BlixardError(Code.UNAVAILABLE, f"{peer} is not a member of the cluster")
        return member

    async def _open(
        self, member: MemberRecord, sha256: str, asked: Carrier | None
    ) -> tuple[Line, Carrier]:
        """Open a peer stream, send the request, and return the stream and its transport."""
        problem = _silent(member.name)
        for carrier, lines in self._lines:
            line = lines.open(member.id, IMAGE)
            try:
                async with asyncio.timeout(ANSWER_SECONDS):
                    await line.accepted()
                    await line.write(_encode(_Wanted(sha256, asked or carrier)))
            except BlixardError as error:
                line.close()
                lines.revive(member.id, IMAGE)
                problem = error
            except TimeoutError:
                line.close()
            except BaseException:
                line.close()
                raise
            else:
                return line, carrier
        raise problem


class ImageAnswers:
    """The serving side: implements `blixard.transport.lines.Answers` for images.

    :param keeper: manages this node's transfer process.
    :param host: the data channel host if it differs from this member's address, else ''.
    :param member: looks up a member by ID.
    """

    def __init__(
        self,
        cluster_id: str,
        keeper: Keeper,
        *,
        host: str,
        member: Callable[[int], MemberRecord | None],
    ) -> None:
        self._cluster_id = cluster_id
        self._keeper = keeper
        self._host = host
        self._member = member

    async def answer(
        self, number: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """Yield the response to a peer's image request."""
        first, member = await anext(frames, None), self._member(number)
        if first is None:
            return  # the peer disconnected
        if member is None:
            raise BlixardError(Code.PERMISSION_DENIED, "only nodes of the cluster can fetch images")
        try:
            wanted = _wanted.decode(first)
        except msgspec.MsgspecError as error:
            raise invalid("image", f"{member.name} sent an invalid request: {error}") from error
        check_sha256(wanted.sha256)
        if wanted.carrier is Carrier.LANE:
            peer = peer_of(self._cluster_id, member)
            port, ticket = await self._keeper.admit(peer, wanted.sha256)
            yield _encode(_Offered(self._host, port, ticket))
            return
        daemon_end, mover_end = _pair()
        with daemon_end:
            with mover_end:
                await self._keeper.serve(member.name, wanted.sha256, wanted.carrier, mover_end)
            inward = spawn(_write_all(frames, daemon_end), name="image stream", on_failure=_ended)
            try:
                while piece := await _read(daemon_end):
                    yield piece
            finally:
                inward.cancel()
                await asyncio.wait([inward])


def shares_none(number: int, frames: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
    """Refuse a peer's image request because sharing is disabled. :raises BlixardError:"""
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        "the node does not share images: p2p.enable_image_sharing is false on that node",
    )


async def _carry(line: Line, ours: socket.socket) -> None:
    """Relay bytes between a peer stream and the local transfer process until either closes."""

    async def frames() -> AsyncIterator[bytes]:
        with suppress(BlixardError):  # the stream closed; the mover will see EOF
            while True:
                yield await line.read()

    with ours:
        inward = spawn(_write_all(frames(), ours), name="image stream", on_failure=_ended)
        try:
            with suppress(BlixardError):
                while piece := await _read(ours):
                    await line.write(piece)
                # Let the mover's last bytes arrive; the peer then closes the stream.
                await asyncio.wait([inward], timeout=GOODBYE_SECONDS)
        finally:
            line.close()
            inward.cancel()
            await asyncio.wait([inward])


async def _write_all(frames: AsyncIterator[bytes], ours: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    with suppress(ConnectionError):  # the mover closed the connection
        async for frame in frames:
            await loop.sock_sendall(ours, frame)
    with suppress(OSError):
        ours.shutdown(socket.SHUT_WR)


async def _read(ours: socket.socket) -> bytes:
    """Read the next bytes from the local transfer process; return b'' at EOF."""
    try:
        return await asyncio.get_running_loop().sock_recv(ours, PIECE_BYTES)
    except ConnectionError:
        return b""


def _pair() -> tuple[socket.socket, socket.socket]:
    daemon_end, mover_end = socket.socketpair()
    daemon_end.setblocking(False)
    return daemon_end, mover_end


def _silent(peer: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"{peer} is unreachable", retry_after=1.0)


def _ended(error: BaseException) -> None:
    _log.error("unexpected error while relaying an image", exc_info=error)
