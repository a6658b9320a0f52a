"""Keeps a connection to one relay, and exchanges datagrams with other peers through it."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import ssl
from collections.abc import Callable, Sequence
from typing import NoReturn

import aiohttp
import msgspec
import structlog

from blixard.aiokit.tasks import cancel_and_wait, run_as_task, spawn
from blixard.security.peer_id import PeerKey, id_of
from blixard.transport.relay import dial, frames
from blixard.transport.relay.frames import FrameError, FrameType
from blixard.transport.relay.websocket import Outbox, WebSocket, read_frame

_RESTART_DELAY_SECONDS_MAX = 10.0
_RESTART_SECONDS_MAX = 60.0

_log = structlog.get_logger(__name__)


class ClientSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The timing and the queue size of a client.

    - ``silent_pings``: the relay counts as frozen after this many ping intervals without any frame.
    - ``retry_seconds``: the first delay before reconnecting. The delay doubles up to
    ``retry_seconds_max``.
    - ``certificate_check_seconds``: how often a connected client verifies the relay's certificate.
    """

    connect_seconds: float = 10.0
    ping_seconds: float = 1.0
    silent_pings: int = 5
    retry_seconds: float = 0.2
    retry_seconds_max: float = 5.0
    certificate_check_seconds: float = 300.0
    queue_bytes: int = 2 * 1024 * 1024


class RelayState(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the connection to a relay.

    - ``problem``: why the client is not connected, or what the relay reports about the connection.
    - ``relay_ip``: the relay's IP address, while connected.
    """

    connected: bool = False
    problem: str = ""
    relay_ip: str = ""


class ClientCounters(msgspec.Struct):
    """Totals since the client was created. The byte counts include only datagram frames."""

    sent_bytes: int = 0
    received_bytes: int = 0
    dropped_frames: int = 0
    connections: int = 0


class _RestartingError(ConnectionError):
    """The relay has announced a restart."""

    def __init__(self, reconnect_in: float, try_for: float) -> None:
        super().__init__("the relay is restarting")
        self.reconnect_in = min(reconnect_in, _RESTART_DELAY_SECONDS_MAX)
        self.try_for = min(try_for, _RESTART_SECONDS_MAX)


class RelayClient:
    """A client of one relay. The client reconnects automatically until `close` is called.

    Delivery is unreliable, as with UDP. The callbacks run on the event loop, and must not block.

    :param url: ``https://HOST[:PORT]``.
    :param ca_pem: CA certificates to trust in addition to the system's.
    :param on_datagrams: called with the sender's peer ID and one or more datagrams. Only the relay
        vouches for that ID, so the receiver must still authenticate the sender.
    :param on_peer_gone: called when a peer that has sent datagrams leaves the relay.
    :param on_state: called when `state` has changed.
    :raises BlixardError: INVALID_ARGUMENT if the URL is malformed.
    """

    def __init__(
        self,
        url: str,
        key: PeerKey,
        *,
        token: str = "",
        ca_pem: bytes = b"",
        on_datagrams: Callable[[str, list[bytes]], None],
        on_peer_gone: Callable[[str], None] = lambda _: None,
        on_state: Callable[[RelayState], None] = lambda _: None,
        settings: ClientSettings | None = None,
    ) -> None:
        self.url = url
        self.peer_id = id_of(key)
        self.state = RelayState()
        self.counters = ClientCounters()
        self.rtt_seconds: float | None = None
        self.certificate_expires_at_ms = 0
        self.certificate_problem = ""
        self._url = dial.parse_url(url)
        self._key = key
        self._token = token
        self._ca_pem = ca_pem
        self._on_datagrams = on_datagrams
        self._on_peer_gone = on_peer_gone
        self._on_state = on_state
        self._settings = settings or ClientSettings()
        self._outbox = Outbox(self._settings.queue_bytes, self._count_dropped)
        self._context: ssl.SSLContext | None = None
        self._task: asyncio.Task[NoReturn] | None = None
        self._silent_pings = 0
        self._ping = (b"", 0.0)

    def start(self) -> None:
        """Start connecting in the background."""
        _log.info("connecting to a relay", relay=self.url, peer_id=self.peer_id)
        self._task = spawn(self._run(), name="relay-client", on_failure=self._log_failure)

    async def close(self) -> None:
        """Disconnect without waiting for the relay or for a name server. No callback follows."""
        await cancel_and_wait(self._task)
        self.state = RelayState(problem="the client is closed")

    def send(self, peer_id: str, datagram: bytes) -> None:
        """Queue one datagram. See `send_batch`."""
        self.send_batch(peer_id, (datagram,))

    def send_batch(self, peer_id: str, datagrams: Sequence[bytes]) -> None:
        """Queue datagrams of 1 to `frames.DATAGRAM_BYTES_MAX` bytes each. Never blocks.

        Datagrams of equal size share a frame, which is much cheaper than one frame per datagram.
        Queued datagrams are dropped if the queue overflows, if the connection breaks, or if an
        attempt to connect fails.
        """
        for frame in frames.pack_datagrams(peer_id, datagrams):
            self.counters.sent_bytes += len(frame)
            self._outbox.put(peer_id, frame)

    async def _run(self) -> NoReturn:
        loop, settings = asyncio.get_running_loop(), self._settings
        backoff, restart_ends_at = settings.retry_seconds, 0.0
        while True:
            started_at = loop.time()
            error = await run_as_task(self._run_connection(), name="relay-connection")
            # A short-lived connection does not reset the backoff, to avoid a tight reconnect loop.
            was_stable = self.state.connected and loop.time() - started_at > backoff
            if was_stable or loop.time() < restart_ends_at:
                backoff = settings.retry_seconds
            delay = backoff * random.uniform(0.5, 1.0)  # noqa: S311 - jitter
            backoff = min(2 * backoff, settings.retry_seconds_max)
            if isinstance(error, _RestartingError):
                delay = max(delay, error.reconnect_in)
                restart_ends_at = loop.time() + delay + error.try_for
            self._outbox.clear()
            self.rtt_seconds = None
            self._set_state(RelayState(problem=self._describe(error)))
            await asyncio.sleep(delay)

    async def _run_connection(self) -> Exception:
        """Connect and exchange frames. Return the error that ended the connection."""
        try:
            if self._context is None:
                self._context = await asyncio.to_thread(dial.tls_context, self._ca_pem)
            async with (
                dial.connect(
                    self._url,
                    self._key,
                    token=self._token,
                    context=self._context,
                    timeout_seconds=self._settings.connect_seconds,
                ) as websocket,
                asyncio.TaskGroup() as tasks,
            ):
                self.counters.connections += 1
                relay_ip = websocket.get_extra_info("peername", ("",))[0]
                self._record_certificate(dial.certificate_expiry_ms(websocket))
                self._set_state(RelayState(connected=True, relay_ip=relay_ip))
                tasks.create_task(self._check_certificates(relay_ip, self._context))
                tasks.create_task(self._outbox.write_to(websocket))
                tasks.create_task(self._send_pings())
                await self._read_frames(websocket)
        except ExceptionGroup as group:
            return group.exceptions[0]
        except Exception as error:
            return error

    async def _check_certificates(self, relay_ip: str, context: ssl.SSLContext) -> NoReturn:
        # A connection outlives both the renewal and the expiry of the relay's certificate. Only a
        # new handshake shows whether the client could reconnect.
        settings = self._settings
        while True:
            await asyncio.sleep(settings.certificate_check_seconds)
            try:
                expires_at_ms = await dial.check_certificate(
                    self._url, relay_ip, context=context, timeout_seconds=settings.connect_seconds
                )
            except ssl.SSLCertVerificationError as error:
                problem = _describe_untrusted(error)
                if problem != self.certificate_problem:
                    _log.warning("reconnecting to a relay would fail", relay=self.url, why=problem)
                self.certificate_problem = problem
            except OSError:
                continue  # The pings detect a relay that is down.
            else:
                self._record_certificate(expires_at_ms)

    def _record_certificate(self, expires_at_ms: int) -> None:
        self.certificate_expires_at_ms = expires_at_ms or self.certificate_expires_at_ms
        self.certificate_problem = ""

    async def _send_pings(self) -> NoReturn:
        # Count ping intervals instead of elapsed seconds. Otherwise, after a stall of this process,
        # the relay would appear to have been silent for too long.
        self._silent_pings = 0
        while self._silent_pings < self._settings.silent_pings:
            self._silent_pings += 1
            self._ping = (os.urandom(frames.PING_BYTES), asyncio.get_running_loop().time())
            self._outbox.put_control(frames.encode(FrameType.PING, self._ping[0]))
            await asyncio.sleep(self._settings.ping_seconds)
        raise ConnectionAbortedError("the relay does not answer pings")

    async def _read_frames(self, websocket: WebSocket) -> NoReturn:
        while True:
            frame = await read_frame(websocket)
            self._silent_pings = 0
            if frame[0] in frames.RECEIVE_TYPES:
                self.counters.received_bytes += len(frame)
                self._on_datagrams(frames.peer_of(frame), frames.unpack_datagrams(frame))
            else:
                self._handle_control(frame)

    def _handle_control(self, frame: bytes) -> None:
        """Handle a frame without datagrams. Unknown types are ignored."""
        match frame[0]:
            case FrameType.PING:
                self._outbox.put_control(frames.pong_for(frame))
            case FrameType.PONG if frame[1:] == self._ping[0]:
                self.rtt_seconds = asyncio.get_running_loop().time() - self._ping[1]
            case FrameType.PEER_GONE:
                self._on_peer_gone(frames.body_of(frame, FrameType.PEER_GONE, 32).hex())
            case FrameType.HEALTH | FrameType.STATUS:
                problem = frames.problem_of(frame)
                self._set_state(msgspec.structs.replace(self.state, problem=problem))
            case FrameType.RESTARTING:
                raise _RestartingError(*frames.restart_times(frame))

    def _set_state(self, state: RelayState) -> None:
        if state == self.state:
            return
        if not state.connected:
            _log.warning("not connected to a relay", relay=self.url, why=state.problem)
        elif state.problem:
            _log.warning("a relay reports a problem", relay=self.url, problem=state.problem)
        elif not self.state.connected:
            _log.info("connected to a relay", relay=self.url, address=state.relay_ip)
        self.state = state
        self._on_state(state)

    def _describe(self, error: Exception) -> str:
        match error:
            case aiohttp.ClientConnectorCertificateError(certificate_error=cause):
                return _describe_untrusted(cause)
            case aiohttp.ClientConnectorError(os_error=socket.gaierror() as cause):
                return f"cannot resolve {self._url.host}: {cause.strerror}"
            case aiohttp.ClientConnectorError(os_error=cause):
                if cause.errno and not isinstance(cause, ssl.SSLError):
                    return f"cannot connect: {os.strerror(cause.errno)}"
                return f"cannot connect: {str(cause) or 'the connection was closed'}"
            case TimeoutError():
                return f"the relay did not answer within {self._settings.connect_seconds:g} seconds"
            case FrameError():
                return f"the relay violated the protocol: {error}"
            case dial.RelayRefusedError() | OSError() | aiohttp.ClientError():
                return str(error) or type(error).__name__
        self._log_failure(error)
        return f"internal error: {error!r}"

    def _count_dropped(self, count: int) -> None:
        self.counters.dropped_frames += count

    def _log_failure(self, error: BaseException) -> None:
        _log.error("unexpected error in the relay client", relay=self.url, exc_info=error)


def _describe_untrusted(error: Exception) -> str:
    return f"the relay's certificate is not trusted: {getattr(error, 'verify_message', error)}"
