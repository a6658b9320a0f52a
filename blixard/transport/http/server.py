"""The HTTP server's sockets, TLS and connections.

`blixard.transport.http.handler` serves the requests.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import structlog
from aiohttp import web
from aiohttp.http_exceptions import LineTooLong

from blixard.model.errors import BlixardError, Code
from blixard.services.access.sign_in import SignIn
from blixard.services.base.call import Dispatcher
from blixard.transport.acceptor import Acceptor, TlsContext
from blixard.transport.calls import Observer, null_observer
from blixard.transport.http.handler import Handler
from blixard.transport.http.replies import error_response
from blixard.transport.limits import MIB, Limits
from blixard.transport.listening import tcp_listener
from blixard.transport.proxies import TrustedProxies
from blixard.transport.status import TooLongError
from blixard.transport.unix_socket import PublishedSocket

_MAX_HEADER_BYTES = 16 * 1024
_READ_BUFFER_BYTES = MIB // 4

_log = structlog.get_logger(__name__)


class HttpServer:
    """Serves a dispatcher over any number of Unix sockets and TLS addresses."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        *,
        observer: Observer = null_observer,
        limits: Limits | None = None,
        proxies: TrustedProxies | None = None,
    ) -> None:
        self._limits = limits or Limits()
        self._handler = Handler(
            dispatcher, observer=observer, limits=self._limits, proxies=proxies or TrustedProxies()
        )
        self._server: _Server | None = None
        self._acceptor = Acceptor(lambda _: self._get_server()(), self._limits.handshake_seconds)
        self._published: list[PublishedSocket] = []

    def serve_sign_in(self, service: SignIn) -> None:
        """Start serving the calls with which browsers sign in."""
        self._handler.sign_in.service = service

    async def listen_unix(self, path: str | Path, *, group: str | None = None) -> None:
        """Listen on `path`. The socket gets mode 0660 and `group` before anyone can connect.

        :raises BlixardError: if the socket cannot be created, for example because another daemon is
            listening on `path`. See `PublishedSocket.claim`.
        """
        published = PublishedSocket(path, group=group)
        listener = await published.listen()
        self._acceptor.listen(listener)
        self._published.append(published)

    async def listen_tls(self, host: str, port: int, context: TlsContext) -> int:
        """Listen for HTTPS and return the port, which the kernel chooses if `port` is 0.

        :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
        """
        listener = await asyncio.to_thread(tcp_listener, host, port)
        bound_port: int = listener.getsockname()[1]
        self._acceptor.listen(listener, context)
        return bound_port

    async def close(self, grace_seconds: float = 5.0) -> None:
        """Stop accepting, let calls finish for `grace_seconds`, cancel the rest."""
        await self._acceptor.close()
        if self._server is not None:
            self._server.pre_shutdown()
            # Pass half the time, because aiohttp waits twice: for the handlers to finish, and again
            # after aborting their request bodies.
            await self._server.shutdown(grace_seconds / 2)
        for published in self._published:
            await asyncio.to_thread(published.release)
        self._published = []

    def _get_server(self) -> _Server:
        """Return aiohttp's server, created lazily because it needs a running event loop."""
        if self._server is None:
            self._server = _Server(self._handler, self._limits)
        return self._server


class _Server(web.Server):
    """aiohttp's server, with `_Connection` as the connection class."""

    def __init__(self, handler: Handler, limits: Limits) -> None:
        super().__init__(handler.handle, handler_cancellation=True)
        # Set both the line and the field size limit, so that aiohttp's C parser and its Python
        # parser are both covered.
        self._settings: dict[str, Any] = {
            "max_line_size": limits.max_target_bytes,
            "max_field_size": _MAX_HEADER_BYTES,
            "keepalive_timeout": limits.idle_seconds,
            "lingering_time": limits.linger_seconds,
            "read_bufsize": _READ_BUFFER_BYTES,
            # Do not decompress request bodies, because the result could exceed every size limit.
            "auto_decompress": False,
            "access_log": None,
        }

    def __call__(self) -> web.RequestHandler:
        return _Connection(self, loop=self._loop, **self._settings)


class _Connection(web.RequestHandler):
    """A connection that reports malformed HTTP as a JSON error, without echoing the input."""

    __slots__ = ()

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Return the response to a malformed request or an internal error, and disconnect."""
        if request.writer.output_size > 0:
            raise ConnectionResetError(
                "the response has already started, so the connection is reset"
            )
        reply = error_response(_error_of(status, exc, self.max_line_size, self.max_field_size))
        reply.force_close()
        return reply


def _error_of(
    status: int, exc: BaseException | None, max_line: int, max_field: int
) -> BlixardError:
    if status >= 500:
        _log.error("request failed", exc_info=exc)
        return BlixardError(
            Code.INTERNAL, "the request failed with an internal error: see the daemon's log"
        )
    if isinstance(exc, LineTooLong):
        return TooLongError(
            f"the request line or a header is too long: at most {max_line} bytes for the request "
            f"line and {max_field} for a header"
        )
    # Report only the error's type: the parser's message quotes the input, which may hold a token.
    kind = type(exc).__name__ if exc else "bad request"
    return BlixardError(Code.INVALID_ARGUMENT, f"this is not a valid HTTP request ({kind})")
