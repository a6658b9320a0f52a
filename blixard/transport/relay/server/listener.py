"""Accepts HTTPS connections, authenticates relay clients, and serves the other HTTP paths."""

from __future__ import annotations

import asyncio
import os
import re
import ssl

import structlog
from aiohttp import web
from prometheus_client import CONTENT_TYPE_PLAIN_0_0_4, generate_latest

from blixard.transport.acceptor import Acceptor
from blixard.transport.listening import tcp_listener
from blixard.transport.relay import frames
from blixard.transport.relay.frames import FrameError, FrameType
from blixard.transport.relay.server.access import Access
from blixard.transport.relay.server.handshakes import Handshakes, HttpConnection
from blixard.transport.relay.server.limits import RelayLimits
from blixard.transport.relay.server.metrics import RelayMetrics
from blixard.transport.relay.server.router import Router
from blixard.transport.relay.server.session import Session
from blixard.transport.relay.websocket import MESSAGE_SIZE_LIMIT, limit_buffering, read_frame

_RECONNECT_IN_SECONDS = 0.5
_RESTART_SECONDS = 30.0
_SHUTDOWN_SECONDS = 0.5
_LOG_INTERVAL_SECONDS = 10.0
_PORTAL_CHALLENGE = re.compile(r"[\w.-]{1,63}", re.ASCII)
_DENIALS = {
    "bad_signature": "the signature does not match the peer ID",
    "not_authorized": "the peer ID is not listed, and no valid token was presented",
    "too_many_connections": "the relay has reached its connection limit",
}

_log = structlog.get_logger(__name__)


class RelayServer:
    """A relay on any number of TLS addresses. Create it on the event loop."""

    def __init__(self, access: Access, limits: RelayLimits | None = None) -> None:
        self.metrics = RelayMetrics()
        self._access = access
        self._limits = limits or RelayLimits()
        self._router = Router(self._limits, self.metrics)
        self._loop = asyncio.get_running_loop()
        self._http = web.Server(self._handle)
        self._handshakes = Handshakes(self._limits, self.metrics)
        self._acceptor = Acceptor(
            lambda host: HttpConnection(self._http, host, self._handshakes),
            self._limits.handshake_seconds,
        )
        self._next_log_at: dict[str, float] = {}

    async def listen(self, host: str, port: int, context: ssl.SSLContext) -> int:
        """Listen for HTTPS and return the port, which the kernel chooses if `port` is 0.

        :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
        """
        listener = await asyncio.to_thread(tcp_listener, host, port)
        self._acceptor.listen(listener, context)
        return int(listener.getsockname()[1])

    def set_access(self, access: Access) -> None:
        """Replace the access rules, and disconnect the clients that the new rules do not admit."""
        self._access = access
        for session in self._router.sessions:
            if not access.admits(session.peer_id, session.token):
                session.close("revoked")

    async def close(self, *, announce_restart: bool = True) -> None:
        """Stop the relay.

        :param announce_restart: first tell the clients to reconnect soon.
        """
        await self._acceptor.close()
        self._handshakes.abort_all()
        if announce_restart:
            notice = frames.restarting(_RECONNECT_IN_SECONDS, _RESTART_SECONDS)
            for session in self._router.sessions:
                session.outbox.put_control(notice)
            deadline = self._loop.time() + _SHUTDOWN_SECONDS
            while self._router.sessions and self._loop.time() < deadline:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        for session in self._router.sessions:
            session.close("shutdown")
        await self._http.shutdown(_SHUTDOWN_SECONDS)

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        if request.method not in ("GET", "HEAD"):
            return web.Response(status=405, headers={"Allow": "GET, HEAD"})
        match request.path:
            case frames.PATH:
                try:
                    return await self._serve_client(request)
                except web.HTTPException:
                    raise
                except Exception as error:
                    _log.error("unexpected error while serving a client", exc_info=error)
                    raise
            case "/ping":  # iroh measures the latency to a relay with this path
                return web.Response()
            case "/generate_204":  # iroh detects captive portals with this path
                challenge = request.headers.get("X-Iroh-Challenge", "")
                if _PORTAL_CHALLENGE.fullmatch(challenge):
                    headers = {"X-Iroh-Response": f"response {challenge}"}
                    return web.Response(status=204, headers=headers)
                return web.Response(status=204)
            case "/metrics":
                if not self._access.admits_to_metrics(_bearer_token(request)):
                    return web.Response(status=401, headers={"WWW-Authenticate": "Bearer"})
                body = generate_latest(self.metrics.registry)
                return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE_PLAIN_0_0_4})
        return web.Response(status=404)

    async def _serve_client(self, request: web.BaseRequest) -> web.StreamResponse:
        offered = {p.strip() for p in request.headers.get("Sec-WebSocket-Protocol", "").split(",")}
        protocol = next((p for p in frames.PROTOCOLS if p in offered), None)
        transport = request.transport
        if protocol is None or transport is None:
            self.metrics.refused.labels("protocol_error").inc()
            text = f"expected a WebSocket with the subprotocol {' or '.join(frames.PROTOCOLS)}\n"
            return web.Response(status=400, text=text)
        websocket = web.WebSocketResponse(
            protocols=(protocol,),
            compress=False,
            max_msg_size=MESSAGE_SIZE_LIMIT,
            timeout=_SHUTDOWN_SECONDS,
        )
        token = _bearer_token(request) or request.query.get("token", "")
        try:
            await websocket.prepare(request)
            peer_id = await self._authenticate(websocket, token, request.remote or "")
        except FrameError:
            self.metrics.refused.labels("protocol_error").inc()
            return websocket
        except OSError:
            return websocket
        if peer_id is not None:
            self._handshakes.finish(request.protocol)
            limit_buffering(transport)
            session = Session(
                websocket,
                transport,
                peer_id=peer_id,
                token=token,
                limits=self._limits,
                metrics=self.metrics,
            )
            await self._run_session(session, request.remote or "")
        return websocket

    async def _authenticate(
        self, websocket: web.WebSocketResponse, token: str, address: str
    ) -> str | None:
        """Return the peer ID of an admitted client. Tell any other client why it is refused."""
        challenge = os.urandom(frames.CHALLENGE_BYTES)
        await websocket.send_bytes(frames.encode(FrameType.CHALLENGE, challenge))
        peer_id = frames.verify_client_auth(await read_frame(websocket), challenge)
        if peer_id is None:
            reason = "bad_signature"
        elif not self._access.admits(peer_id, token):
            reason = "not_authorized"
        elif not self._router.has_room_for(peer_id):
            reason = "too_many_connections"
        else:
            return peer_id
        self.metrics.refused.labels(reason).inc()
        if self._loop.time() >= self._next_log_at.get(reason, 0.0):
            self._next_log_at[reason] = self._loop.time() + _LOG_INTERVAL_SECONDS
            _log.warning("refused a client", reason=reason, peer_id=peer_id, address=address)
        await websocket.send_bytes(frames.denied(_DENIALS[reason]))
        return None

    async def _run_session(self, session: Session, address: str) -> None:
        log = _log.bind(peer_id=session.peer_id, address=address)
        log.info("a client connected")
        self.metrics.accepted.inc()
        session.outbox.put_control(frames.encode(FrameType.CONFIRMED))
        try:
            await self._router.serve(session)
        finally:
            session.close("shutdown")
            self.metrics.closed.labels(session.close_reason).inc()
            log.info("a client disconnected", reason=session.close_reason)


def _bearer_token(request: web.BaseRequest) -> str:
    scheme, _, token = request.headers.get("Authorization", "").partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""
