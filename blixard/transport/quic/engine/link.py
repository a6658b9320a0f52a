"""Drives one QUIC connection: delivers received data to stream readers and sends their output.

A burst of received datagrams is processed completely before anything is sent, so that responses
share datagrams.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

from aioquic.quic.events import ConnectionTerminated
from aioquic.quic.packet import QuicErrorCode
from cryptography import x509

from blixard.model.errors import BlixardError, Code
from blixard.transport.quic.engine import close_codes
from blixard.transport.quic.engine.core import CoreConnection
from blixard.transport.quic.engine.event_batch import collect_events
from blixard.transport.quic.engine.keepalive import Keepalive
from blixard.transport.quic.engine.settings import Settings
from blixard.transport.quic.engine.streams import StreamTable
from blixard.transport.quic.engine.udp import Address
from blixard.transport.quic.ports import PeerAddress, Reader, Stream

_STALL_SECONDS = 0.5
_CATCH_UP_SECONDS = 0.05


class DatagramPort(Protocol):
    """The interface that a connection needs from its UDP port."""

    def send(self, datagrams: list[tuple[bytes, Address]]) -> None:
        """Send datagrams."""
        ...

    def route(self, connection_id: bytes, link: Link | None) -> None:
        """Route datagrams with this connection ID to `link`. None removes the route."""
        ...


class Link:
    """Implements `blixard.transport.quic.ports.Connection`.

    The application receives the connection only after the peer has been authenticated.

    :param authenticate: called when the connection is established. Returns the callback for the
        peer's streams, or None to reset those streams. If it raises a BlixardError, the connection
        is closed with the error's message.
    :param on_closed: called when the connection becomes unusable. `termination` has the reason.
    :param on_handshake_done: called once, when the connection is established, or when it is
        discarded after a failed handshake.
    """

    certificate: x509.Certificate
    alpn: str

    def __init__(
        self,
        core: CoreConnection,
        port: DatagramPort,
        settings: Settings,
        *,
        is_client: bool,
        authenticate: Callable[[Link], Callable[[Stream], Reader] | None],
        on_closed: Callable[[Link], None] = lambda _: None,
        on_handshake_done: Callable[[], None] = lambda: None,
    ) -> None:
        self._core = core
        self._port = port
        self.is_client = is_client
        self._authenticate = authenticate
        self._on_closed = on_closed
        self._on_handshake_done = on_handshake_done
        self._loop = asyncio.get_running_loop()
        self._streams = StreamTable(
            core,
            is_client=is_client,
            write_buffer=settings.write_buffer,
            wake=self._schedule_flush,
        )
        self._established = False
        self._flush_scheduled = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        self._close_datagrams: list[tuple[bytes, Address]] = []
        self._connection_ids = (
            {core.host_cid} if is_client else {core.host_cid, core.initial_destination_id}
        )
        self._closed_event = asyncio.Event()
        self.handshake_done: asyncio.Future[None] = self._loop.create_future()
        """Done when the connection is established or has failed; see `termination`."""
        self.termination: ConnectionTerminated | None = None
        for connection_id in self._connection_ids:
            port.route(connection_id, self)
        self.keepalive = Keepalive(
            settings, is_client=is_client, ping=self._ping, abort=self._abort
        )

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
        """Open a stream. Raises UNAVAILABLE if the connection has ended or is closing."""
        if self._streams.draining:
            reason = (
                close_codes.describe(self.termination)
                if self.termination
                else "this node is closing the connection"
            )
            raise BlixardError(Code.UNAVAILABLE, f"the connection has ended: {reason}")
        return self._streams.open(reader)

    async def wait_closed(self) -> str:
        """Wait until the connection ends, and return the reason."""
        await self._closed_event.wait()
        assert self.termination is not None
        return close_codes.describe(self.termination)

    def close(self, code: int = 0, reason: str = "") -> None:
        """Close the connection immediately and reset its streams."""
        self._core.close(error_code=code, reason_phrase=reason)
        self._finish()
        self._schedule_flush()

    @property
    def closed_by_peer(self) -> bool:
        """Whether the peer closed the connection."""
        return self._core.closed_by_peer

    def refuse(self, code: int, reason: str) -> None:
        """Close the connection with a TLS error, because of the peer's identity."""
        self._core.close(error_code=code, frame_type=0x06, reason_phrase=reason)

    async def drain(self) -> None:
        """Accept no more streams, and wait until all streams are finished and acknowledged."""
        await self._streams.drain()

    def cancel_timers(self) -> None:
        """Stop the connection's timers."""
        self.keepalive.stop()
        if self._timer is not None:
            self._timer.cancel()

    # Calls from the port.

    def receive(self, datagram: bytes, address: Address, now: float) -> None:
        """Process a datagram. The port calls `on_burst_end` after the last datagram of a burst."""
        self.keepalive.last_received_at = now
        self._core.receive_datagram(datagram, address, now)

    def on_burst_end(self) -> None:
        """Deliver the received data, and defer sending until the readers have run.

        Responses and ACKs can then share a datagram.
        """
        if self._close_datagrams:
            # The peer is still sending, so it has missed the close. Send the close again.
            self._port.send(self._close_datagrams)
            return
        already_scheduled, self._flush_scheduled = self._flush_scheduled, True
        self._dispatch_events()
        if not already_scheduled:
            self._loop.call_soon(self.flush)

    def handle_stateless_reset(self, datagram: bytes) -> bool:
        """Close the connection and return True if the datagram is its stateless reset."""
        if not self._core.is_reset(datagram):
            return False
        self.close(reason="the peer has restarted")
        return True

    def has_peer_address(self, address: Address) -> bool:
        """Return whether the peer has this address."""
        return bool(self._core.get_peer_address() == address)

    def _ping(self) -> None:
        self._core.send_ping(0)
        self._schedule_flush()

    def _abort(self, reason: str) -> None:
        self._core.close(
            error_code=QuicErrorCode.CONNECTION_REFUSED, frame_type=0, reason_phrase=reason
        )
        self.flush()

    def flush(self) -> None:
        """Deliver the received data and send the pending datagrams."""
        self._flush_scheduled = True  # data that readers write now is sent below
        self._dispatch_events()
        self._streams.notify_writable()
        self._flush_scheduled = False
        self._streams.check_drained()
        datagrams = self._core.datagrams_to_send(self._loop.time())
        self._dispatch_events()  # sending may have issued connection IDs
        if datagrams:
            self._port.send(datagrams)
            if self.termination is not None:
                self._close_datagrams = datagrams
        self._arm_timer()

    def _schedule_flush(self) -> None:
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._loop.call_soon(self.flush)

    # Timers.

    def _arm_timer(self) -> None:
        deadline = self._core.get_timer()
        if deadline is None:
            return
        if self.termination is None:
            deadline = min(deadline, self.keepalive.ping_at)
        if self._timer is not None:
            # Keep the existing timer if it fires before the new deadline. An early wakeup is
            # cheaper than creating a new timer for each burst.
            if self._timer_at <= deadline:
                return
            self._timer.cancel()
        # Store the deadline here, because uvloop's timer handles do not always report their time.
        self._timer_at = deadline
        self._timer = self._loop.call_at(deadline, self._on_timer)

    def _on_timer(self) -> None:
        now = self._loop.time()
        if now - self._timer_at > _STALL_SECONDS:
            # The process was stalled. Wait briefly so that queued datagrams are read first.
            # Otherwise the connection could time out although the peer has responded. Wait only
            # once: on an overloaded host every timer is late, so repeated waits would postpone
            # retransmissions forever.
            self._timer_at = now + _CATCH_UP_SECONDS
            self._timer = self._loop.call_at(self._timer_at, self._handle_timer)
        else:
            self._handle_timer()

    def _handle_timer(self) -> None:
        now = self._loop.time()
        self._timer = None
        due = self._core.get_timer()
        if due is not None and now >= due:
            self._core.handle_timer(now)
        if self.termination is None:
            self.keepalive.ping_if_due(now)
        self.flush()

    # Events.

    def _dispatch_events(self) -> None:
        """Dispatch the connection's pending events."""
        batch = collect_events(self._core)
        for connection_id in batch.issued_ids:
            self._connection_ids.add(connection_id)
            self._port.route(connection_id, self)
        for connection_id in batch.retired_ids:
            self._connection_ids.discard(connection_id)
            self._port.route(connection_id, None)
        if batch.terminated:
            self._remove_routes()
        if self._core.termination is None and not self.established and self._core.is_confirmed:
            self._establish()
        if self._established and self.termination is None:
            self._streams.dispatch(batch)
        self._finish()

    def _establish(self) -> None:
        certificate = self._core.certificate
        if certificate is None:
            self.refuse(close_codes.CERTIFICATE_REQUIRED, "a client certificate is required")
            return
        self.certificate = certificate
        self.alpn = self._core.alpn
        try:
            self._streams.accept = self._authenticate(self)
        except BlixardError as error:
            if self._core.termination is None:
                self._core.close(
                    error_code=close_codes.refusal_code(error), reason_phrase=error.message
                )
            return
        if self.termination is not None:
            return  # the callback has closed the connection
        self._established = True
        self._on_handshake_done()
        self.keepalive.mark_authenticated(certificate)
        if not self.handshake_done.done():
            self.handshake_done.set_result(None)

    def _finish(self) -> None:
        """Report the connection's end once, without waiting for its last packets."""
        if self.termination is not None or self._core.termination is None:
            return
        self.termination = self._core.termination
        self.keepalive.stop()
        self._streams.reset_all(self.termination.error_code)
        if not self.handshake_done.done():
            self.handshake_done.set_result(None)
        self._closed_event.set()
        self._on_closed(self)

    def _remove_routes(self) -> None:
        for connection_id in self._connection_ids:
            self._port.route(connection_id, None)
        self._connection_ids.clear()
        if not self._established:
            self._on_handshake_done()
