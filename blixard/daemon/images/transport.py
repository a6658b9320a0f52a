"""Negotiates image transfers between two daemons.

On each node, a separate transfer process (the mover) reads and writes the image data. The daemon
that needs an image sends an `_ImageRequest` on a peer stream, which is a stream on the gRPC or QUIC
connection between the daemons.

The request can ask for a data channel, which is a direct TLS connection between the two movers. The
node that has the image (the serving node) replies with a `_ChannelOffer`, which says where to
connect. If only the serving node can open TCP connections, the request contains the offer instead.
The serving node then connects to the requesting node (a reverse data channel). If the request does
not ask for a data channel, the peer stream itself carries the image, and each daemon forwards the
bytes to and from its mover.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Annotated

import msgspec
import structlog
from msgspec import UNSET

from blixard.aiokit.tasks import spawn
from blixard.daemon.host.channel_identity import (
    FindAddress,
    peer_identity,
    preferred_address,
    resolve_host,
)
from blixard.dataplane.channel.tickets import TICKET_BYTES
from blixard.images.blobs.layout import check_sha256
from blixard.images.mover.ports import ChannelOffer, ReverseChannel
from blixard.images.mover.supervisor import MoverSupervisor
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.members import MemberRecord, has_tcp_path
from blixard.model.transfer import Carrier
from blixard.transport.peer_streams import IMAGE, PeerStream, PeerStreams

RESPONSE_TIMEOUT_SECONDS = 10.0
"""How long to wait for a peer's response on one transport before trying the next transport."""
CLOSE_TIMEOUT_SECONDS = 10.0
FORWARD_BYTES = 256 * 1024

ImageStreams = Callable[[int], Sequence[tuple[Carrier, PeerStreams]]]


class _ChannelOffer(msgspec.Struct, frozen=True, array_like=True):
    """An offer of a data channel.

    An empty `host` stands for the offering node's address in the members table. `port` is 0 if that
    node does not listen for data channels.
    """

    host: Annotated[str, msgspec.Meta(max_length=253)]
    port: Annotated[int, msgspec.Meta(ge=0, le=65535)]
    ticket: Annotated[bytes, msgspec.Meta(max_length=TICKET_BYTES)]


class _ImageRequest(msgspec.Struct, frozen=True, array_like=True):
    """A request for an image.

    `carrier` is `Carrier.LANE` to ask for a data channel. Otherwise it names the transport of the
    peer stream that will carry the image. With `reverse`, the serving node opens the data channel,
    and then replies with an empty frame. The serving node sends `subject` on the channel, so that
    the requesting node can match the channel to this request.
    """

    sha256: str
    carrier: Carrier
    reverse: _ChannelOffer | None = None
    subject: str = ""


_log = structlog.get_logger(__name__)
_encode = msgspec.msgpack.Encoder().encode
_request_decoder = msgspec.msgpack.Decoder(_ImageRequest)
_offer_decoder = msgspec.msgpack.Decoder(_ChannelOffer)


class PeerImageTransport:
    """Implements `blixard.images.mover.ports.ImageTransport`.

    :param streams: given a member ID, returns the transports for peer streams, best first.
    :param member: looks up a member by name; returns None if unknown.
    :param node: this node's name.
    :param host: the address at which this node accepts data channels, or '' for its member address.
    """

    def __init__(
        self,
        cluster_id: str,
        streams: ImageStreams,
        member: Callable[[str], MemberRecord | None],
        *,
        node: str = "",
        host: str = "",
        find_address: FindAddress = preferred_address,
    ) -> None:
        self._find_address = find_address
        self._cluster_id = cluster_id
        self._streams = streams
        self._member = member
        self._node = node
        self._host = host

    async def request_channel(self, peer: str, sha256: str) -> ChannelOffer | ReverseChannel | None:
        """Ask a peer for a data channel for an image; return None if none is possible."""
        member, local = self._require_member(peer), self._member(self._node)
        if local is not None and not has_tcp_path(local, member):
            # If the member's record has no `paths` (its report of which nodes it can reach), the
            # member may run an older Blixard version that does not support reverse data channels.
            if member.paths is not UNSET and has_tcp_path(member, local):
                return ReverseChannel(peer=peer_identity(self._cluster_id, member))
            return None
        reply = await self._ask(member, _ImageRequest(sha256, Carrier.LANE))
        try:
            offer = _offer_decoder.decode(reply)
        except msgspec.MsgspecError as error:
            raise BlixardError(
                Code.UNAVAILABLE, f"{peer} sent an invalid reply: {error}"
            ) from error
        if not offer.port:
            return None
        return await _resolve_offer(self._cluster_id, member, offer, self._find_address)

    async def request_reverse_channel(
        self, peer: str, sha256: str, *, port: int, ticket: bytes, subject: str
    ) -> None:
        """Make a peer open a data channel to this node, and serve an image on it."""
        offer = _ChannelOffer(self._host, port, ticket)
        await self._ask(
            self._require_member(peer), _ImageRequest(sha256, Carrier.LANE, offer, subject)
        )

    async def open_forwarded(self, peer: str, sha256: str) -> tuple[socket.socket, Carrier]:
        """Forward an image over a peer stream; return the mover's socket and the transport used."""
        stream, carrier = await self._open_stream(
            self._require_member(peer), partial(_ImageRequest, sha256)
        )
        daemon_end, mover_end = _socket_pair()
        spawn(
            _forward(stream, daemon_end),
            name=f"image from {peer}",
            on_failure=_log_forwarding_failure,
        )
        return mover_end, carrier

    async def _ask(self, member: MemberRecord, request: _ImageRequest) -> bytes:
        """Send a request that has a single reply, and return the reply."""
        stream, _ = await self._open_stream(member, lambda _: request)
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
                return await stream.read()
        except TimeoutError as error:
            raise _unreachable_error(member.name) from error
        finally:
            stream.close()

    def _require_member(self, peer: str) -> MemberRecord:
        member = self._member(peer)
        if member is None:
            raise BlixardError(Code.UNAVAILABLE, f"{peer} is not a member of the cluster")
        return member

    async def _open_stream(
        self, member: MemberRecord, request: Callable[[Carrier], _ImageRequest]
    ) -> tuple[PeerStream, Carrier]:
        """Open a peer stream, send the request, and return the stream and its transport."""
        last_error = _unreachable_error(member.name)
        for carrier, streams in self._streams(member.id):
            stream = streams.open(member.id, IMAGE)
            try:
                async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
                    await stream.wait_accepted()
                    await stream.write(_encode(request(carrier)))
            except BlixardError as error:
                stream.close()
                streams.reset_backoff(member.id, IMAGE)
                last_error = error
            except TimeoutError:
                stream.close()
            except BaseException:
                stream.close()
                raise
            else:
                return stream, carrier
        raise last_error


class ImageRequestHandler:
    """The serving side: implements `blixard.transport.peer_streams.StreamHandler` for images.

    :param supervisor: manages this node's transfer process.
    :param host: the address at which this node accepts data channels, or '' for its member address.
    :param member: looks up a member by ID.
    """

    def __init__(
        self,
        cluster_id: str,
        supervisor: MoverSupervisor,
        *,
        host: str,
        member: Callable[[int], MemberRecord | None],
        find_address: FindAddress = preferred_address,
    ) -> None:
        self._find_address = find_address
        self._cluster_id = cluster_id
        self._supervisor = supervisor
        self._host = host
        self._member = member

    async def serve_request(
        self, number: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """Yield the response to a peer's image request."""
        first, member = await anext(frames, None), self._member(number)
        if first is None:
            return  # the peer disconnected
        if member is None:
            raise BlixardError(Code.PERMISSION_DENIED, "only nodes of the cluster can fetch images")
        try:
            request = _request_decoder.decode(first)
        except msgspec.MsgspecError as error:
            raise invalid("image", f"{member.name} sent an invalid request: {error}") from error
        check_sha256(request.sha256)
        if (reverse := request.reverse) is not None:
            check_sha256(request.subject)
            offer = await _resolve_offer(self._cluster_id, member, reverse, self._find_address)
            await self._supervisor.dial_and_serve(offer, request.subject, request.sha256)
            yield b""
            return
        if request.carrier is Carrier.LANE:
            peer = peer_identity(self._cluster_id, member)
            port, ticket = await self._supervisor.admit(peer, request.sha256)
            yield _encode(_ChannelOffer(self._host, port, ticket))
            return
        daemon_end, mover_end = _socket_pair()
        with daemon_end:
            with mover_end:
                await self._supervisor.serve(
                    member.name, request.sha256, request.carrier, mover_end
                )
            inbound_task = spawn(
                _write_all(frames, daemon_end),
                name="image stream",
                on_failure=_log_forwarding_failure,
            )
            try:
                while data := await _read(daemon_end):
                    yield data
            finally:
                inbound_task.cancel()
                await asyncio.wait([inbound_task])


async def _resolve_offer(
    cluster_id: str, member: MemberRecord, offer: _ChannelOffer, find_address: FindAddress
) -> ChannelOffer:
    host = await resolve_host(offer.host, member, find_address)
    identity = peer_identity(cluster_id, member)
    return ChannelOffer(peer=identity, host=host, port=offer.port, ticket=offer.ticket)


def refuse_image_request(number: int, frames: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
    """Refuse a peer's image request because sharing is disabled.

    :raises BlixardError: FAILED_PRECONDITION, always.
    """
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        "the node does not share images: p2p.enable_image_sharing is false on that node",
    )


async def _forward(stream: PeerStream, local_socket: socket.socket) -> None:
    """Forward bytes between a peer stream and the local transfer process until either closes."""

    async def frames() -> AsyncIterator[bytes]:
        with suppress(BlixardError):  # the stream closed; the mover will see EOF
            while True:
                yield await stream.read()

    with local_socket:
        inbound_task = spawn(
            _write_all(frames(), local_socket),
            name="image stream",
            on_failure=_log_forwarding_failure,
        )
        try:
            with suppress(BlixardError):
                while data := await _read(local_socket):
                    await stream.write(data)
                # Do not close the stream yet, because the local mover's last bytes may still be in
                # transit. The peer closes the stream once it has received them.
                await asyncio.wait([inbound_task], timeout=CLOSE_TIMEOUT_SECONDS)
        finally:
            stream.close()
            inbound_task.cancel()
            await asyncio.wait([inbound_task])


async def _write_all(frames: AsyncIterator[bytes], local_socket: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    with suppress(ConnectionError):  # the mover closed the connection
        async for frame in frames:
            await loop.sock_sendall(local_socket, frame)
    with suppress(OSError):
        local_socket.shutdown(socket.SHUT_WR)


async def _read(local_socket: socket.socket) -> bytes:
    """Read the next bytes from the local transfer process; return b'' at EOF."""
    try:
        return await asyncio.get_running_loop().sock_recv(local_socket, FORWARD_BYTES)
    except ConnectionError:
        return b""


def _socket_pair() -> tuple[socket.socket, socket.socket]:
    daemon_end, mover_end = socket.socketpair()
    daemon_end.setblocking(False)
    return daemon_end, mover_end


def _unreachable_error(peer: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"{peer} is unreachable", retry_after=1.0)


def _log_forwarding_failure(error: BaseException) -> None:
    _log.error("unexpected error while forwarding an image", exc_info=error)
