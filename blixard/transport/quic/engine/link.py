"""Drives one QUIC connection: delivers received data to stream readers and sends their output.

A received burst is processed completely before anything is sent, so that responses share datagrams.
If there are many responses, the first are sent before the last are produced.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

from aioquic.quic.events import ConnectionTerminated
from aioquic.quic.packet import QuicErrorCode
from cryptography import x509

from blixard.model.errors import BlixardError, Code
from blixard.transport.quic.engine import endings
from blixard.transport.quic.engine.core import Core
from blixard.transport.quic.engine.news import take
from blixard.transport.quic.engine.settings import Settings
from blixard.transport.quic.engine.streams import Streams
from blixard.transport.quic.engine.udp import Address
from blixard.transport.quic.engine.vigil import Vigil
from blixard.transport.quic.ports import PeerAddress, Reader, Stream

_STALL_SECONDS = 0.5
_CATCH_UP_SECONDS = 0.05


class Way(Protocol):
    """The interface that a connection needs from its UDP port."""

    def send(self, datagrams: list[tuple[bytes, Address]]) -> None:
        """Send datagrams."""
        ...

    def route(self, connection_id: bytes, link: Link | None) -> None:
        """Route datagrams with this connection ID to `link`. None removes the route."""
        ...


class Link:
    """Implements `blixard.transport.quic.ports.Connection`. Exposed only once authenticated.

    :param greet: called when the connection is established. Returns the callback for the peer's
        streams, or None to reset them. A BlixardError closes the connection with its message.
    :param ended: called when the connection becomes unusable. `end` has the reason.
    :param known: called once, when the connection is established or its state is discarded.
    """

    certificate: x509.Certificate
    alpn: str

    def __init__(
        self,
        core: Core,
        way: Way,
        settings: Settings,
        *,
        client: bool,
        greet: Callable[[Link], Callable[[Stream], Reader] | None],
        ended: Callable[[Link], None] = lambda _: None,
        known: Callable[[], None] = lambda: None,
    ) -> None:
        self._core = core
        self._way = way
        self.client = client
        self._greet = greet
        self._ended = ended
        self._known = known
        self._loop = asyncio.get_running_loop()
        self._streams = Streams(
            core,
            client=client,
            write_buffer=settings.write_buffer,
            wake=self._wake,
            send=self._send_said,
        )
        self._established = False
        self._due = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        self._farewell: list[tuple[bytes, Address]] = []
        self._ids = {core.host_cid} if client else {core.host_cid, core.first_destination}
        self._over = asyncio.Event()
        self.settled: asyncio.Future[None] = self._loop.create_future()
        """Done when the connection is established or has failed; see `end`."""
        self.end: ConnectionTerminated | None = None
        for connection_id in self._ids:
            way.route(connection_id, self)
        self.vigil = Vigil(settings, client=client, ping=self._ping, give_up=self._give_up)

    @property
    def address(self) -> PeerAddress:
        """The peer's current address, which can change."""
        host, port, *_ = self._core.get_peer_address() or ("", 0)
        return PeerAddress(host, port)

    @property
    def established(self) -> bool:
        """Whether the peer was authenticated and admitted."""
        return self._established

    # The Connection interface.

    def open(self, reader: Reader) -> Stream:
        """As ports.Connection."""
        if self._streams.draining:
            why = endings.words(self.end) if self.end else "this node is closing the connection"
            raise BlixardError(Code.UNAVAILABLE, f"the connection has ended: {why}")
        return self._streams.open(reader)

    async def closed(self) -> str:
        """As ports.Connection."""
        await self._over.wait()
        assert self.end is not None
        return endings.words(self.end)

    def close(self, code: int = 0, reason: str = "") -> None:
        """As ports.Connection."""
        self._core.close(error_code=code, reason_phrase=reason)
        self._finish()
        self._wake()

    @property
    def ended_by_peer(self) -> bool:
        """Whether the peer closed the connection."""
        return self._core.ended_by_peer

    def refuse(self, code: int, reason: str) -> None:
        """Close the connection with a TLS error, because of the peer's identity."""
        self._core.close(error_code=code, frame_type=0x06, reason_phrase=reason)

    async def drain(self) -> None:
        """Accept no more streams, and wait until all streams are finished and acknowledged."""
        await self._streams.drain()

    def abandon(self) -> None:
        """Stop the connection's timers."""
        self.vigil.stop()
        if self._timer is not None:
            self._timer.cancel()

    # Calls from the port.

    def receive(self, datagram: bytes, address: Address, now: float) -> None:
        """Process a datagram. The port calls `heard` after the last datagram of a burst."""
        self.vigil.heard_at = now
        self._core.receive_datagram(datagram, address, now)

    def heard(self) -> None:
        """Deliver the received data, and defer sending until the readers have run.

        Responses and ACKs can then share a datagram.
        """
        if self._farewell:
            self._way.send(self._farewell)  # resend the close, which the peer evidently missed
            return
        due, self._due = self._due, True
        self._tell()
        if not due:
            self._loop.call_soon(self.settle)

    def reset_by(self, datagram: bytes) -> bool:
        """Close the connection and return True if the datagram is its stateless reset."""
        if not self._core.is_reset(datagram):
            return False
        self.close(reason="the peer has restarted")
        return True

    def goes_to(self, address: Address) -> bool:
        """Return whether the peer has this address."""
        return bool(self._core.get_peer_address() == address)

    def _ping(self) -> None:
        self._core.send_ping(0)
        self._wake()

    def _give_up(self, reason: str) -> None:
        self._core.close(
            error_code=QuicErrorCode.CONNECTION_REFUSED, frame_type=0, reason_phrase=reason
        )
        self.settle()

    def settle(self) -> None:
        """Deliver the received data and send the pending datagrams."""
        self._due = True  # data that readers write now is sent below
        self._tell()
        self._streams.tell_writable()
        self._due = False
        self._streams.look_whether_quiet()
        datagrams = self._core.datagrams_to_send(self._loop.time())
        self._tell()  # sending may have issued connection IDs
        if datagrams:
            self._way.send(datagrams)
            if self.end is not None:
                self._farewell = datagrams
        self._arm()

    def _send_said(self) -> None:
        """Send finished short streams now. `settle` sends the rest later."""
        if self._core.end is None:
            self._way.send(self._core.said_to_send(self._loop.time()))

    def _wake(self) -> None:
        if not self._due:
            self._due = True
            self._loop.call_soon(self.settle)

    # Timers.

    def _arm(self) -> None:
        at = self._core.get_timer()
        if at is None:
            return
        if self.end is None:
            at = min(at, self.vigil.ping_at)
        if self._timer is not None:
            # A timer that fires early is cheaper than a new timer for each burst.
            if self._timer_at <= at:
                return
            self._timer.cancel()
        # Stored separately, because uvloop's handles do not always report their time.
        self._timer_at = at
        self._timer = self._loop.call_at(at, self._tick)

    def _tick(self) -> None:
        now = self._loop.time()
        self._timer = None
        if now - self._timer_at > _STALL_SECONDS:
            # The process was stalled. Read the queued datagrams before handling timeouts.
            self._timer_at = now + _CATCH_UP_SECONDS
            self._timer = self._loop.call_at(self._timer_at, self._tick)
            return
        due = self._core.get_timer()
        if due is not None and now >= due:
            self._core.handle_timer(now)
        if self.end is None:
            self.vigil.look(now)
        self.settle()

    # Events.

    def _tell(self) -> None:
        """Dispatch the connection's pending events."""
        news = take(self._core)
        for connection_id in news.issued:
            self._ids.add(connection_id)
            self._way.route(connection_id, self)
        for connection_id in news.retired:
            self._ids.discard(connection_id)
            self._way.route(connection_id, None)
        if news.gone:
            self._leave_port()
        if self._core.end is None and not self.established and self._core.confirmed:
            self._establish()
        if self._established and self.end is None:
            self._streams.tell(news)
        self._finish()

    def _establish(self) -> None:
        certificate = self._core.certificate
        if certificate is None:
            self.refuse(endings.CERTIFICATE_REQUIRED, "a client certificate is required")
            return
        self.certificate = certificate
        self.alpn = self._core.alpn
        try:
            self._streams.accept = self._greet(self)
        except BlixardError as error:
            if self._core.end is None:
                self._core.close(error_code=endings.refusal(error), reason_phrase=error.message)
            return
        if self.end is not None:
            return  # the callback has closed the connection
        self._established = True
        self._known()
        self.vigil.trust(certificate)
        if not self.settled.done():
            self.settled.set_result(None)

    def _finish(self) -> None:
        """Report the connection's end once, without waiting for its last packets."""
        if self.end is not None or self._core.end is None:
            return
        self.end = self._core.end
        self.vigil.stop()
        self._streams.end(self.end.error_code)
        if not self.settled.done():
            self.settled.set_result(None)
        self._over.set()
        self._ended(self)

    def _leave_port(self) -> None:
        for connection_id in self._ids:
            self._way.route(connection_id, None)
        self._ids.clear()
        if not self._established:
            self._known()
