"""Limits the connections that have completed TLS but have not authenticated."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from contextlib import suppress

from aiohttp import web

from blixard.transport.relay.server.limits import RelayLimits
from blixard.transport.relay.server.metrics import RelayMetrics
from blixard.transport.relay.websocket import abort

_HANDSHAKES_MAX = 1024

# Silences aiohttp, which would log each malformed request, including any token in it.
_http_log = logging.Logger(__name__, logging.CRITICAL)


class Handshakes:
    """Limits the number and the lifetime of the connections that have not authenticated."""

    def __init__(self, limits: RelayLimits, metrics: RelayMetrics) -> None:
        self._limits = limits
        self._metrics = metrics
        self._open: dict[web.RequestHandler, tuple[str, asyncio.TimerHandle]] = {}
        self._per_host: Counter[str] = Counter()

    def start(self, connection: web.RequestHandler, host: str) -> None:
        timer = asyncio.get_running_loop().call_later(
            self._limits.handshake_seconds, self._abort, connection, "handshake_timeout"
        )
        self._open[connection] = (host, timer)
        self._per_host[host] += 1
        if self._per_host[host] > self._limits.handshakes_per_address:
            # Drop this address's oldest connection instead of the new connection, so that idle
            # connections cannot lock out other clients behind the same NAT.
            oldest = next(each for each, (other, _) in self._open.items() if other == host)
            self._abort(oldest, "too_many_handshakes")
        elif len(self._open) > _HANDSHAKES_MAX:
            self._abort(next(iter(self._open)), "too_many_handshakes")

    def finish(self, connection: web.RequestHandler) -> None:
        with suppress(KeyError):
            host, timer = self._open.pop(connection)
            timer.cancel()
            self._per_host[host] -= 1
            if not self._per_host[host]:
                del self._per_host[host]

    def abort_all(self) -> None:
        for connection in list(self._open):
            self._abort(connection, "shutdown")

    def _abort(self, connection: web.RequestHandler, reason: str) -> None:
        self.finish(connection)
        self._metrics.refused.labels(reason).inc()
        if connection.transport is not None:
            abort(connection.transport)


class HttpConnection(web.RequestHandler):
    """An HTTP connection that counts as a handshake until it authenticates or closes."""

    def __init__(self, server: web.Server, host: str, handshakes: Handshakes) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            access_log=None,  # type: ignore[arg-type]  # aiohttp accepts None
            logger=_http_log,
            keepalive_timeout=0,
            lingering_time=0,
            auto_decompress=False,
            max_headers=64,
        )
        self._host = host
        self._handshakes = handshakes

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._handshakes.start(self, self._host)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._handshakes.finish(self)
        super().connection_lost(exc)
