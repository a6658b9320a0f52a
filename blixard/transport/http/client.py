"""The HTTP client: an Endpoint over a Unix socket or HTTPS."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from http import HTTPStatus
from pathlib import Path

import aiohttp
import msgspec
from yarl import URL

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.sparse_json import without_defaults
from blixard.schema.methods import Method
from blixard.transport.calls import check_body, check_inputs, deadline_after
from blixard.transport.http.codec import JSON, PREFIX, decode_error, decode_reply
from blixard.transport.http.dialler import Dialler, DiallingConnector
from blixard.transport.http.websocket_client import (
    CLOSE_TIMEOUT_SECONDS,
    ERROR_LINE,
    InputsFailed,
    replies,
)
from blixard.transport.integers import check_integers
from blixard.transport.limits import MIB
from blixard.transport.tcp_keepalive import keepalive_socket
from blixard.transport.unreachable import Unreachable, unavailable, unreachable

_CONNECT_SECONDS = 10.0
# This time is shorter than the server's idle timeout, so that the client does not reuse a
# connection that the server is about to close.
_KEEPALIVE_SECONDS = 15.0
_READ_BUFFER_BYTES = MIB // 4


class HttpClient:
    """An Endpoint, created with `unix`, `tls` or `from_dialler`. Connects on first use."""

    def __init__(
        self,
        url: str,
        address: str,
        *,
        socket_path: str = "",
        dialler: Dialler | None = None,
        context: ssl.SSLContext | None = None,
        token: str = "",
        caller: str = "",
    ) -> None:
        self._caller = caller
        self._url = url
        self._address = address
        self._socket_path = socket_path
        self._dialler = dialler
        self._context = context
        self._token = token
        self._session: aiohttp.ClientSession | None = None

    @classmethod
    def unix(cls, path: str | Path, *, token: str = "", caller: str = "") -> HttpClient:
        """Return a client for the daemon that listens on a Unix socket."""
        return cls(
            "http://localhost", f"unix:{path}", socket_path=str(path), token=token, caller=caller
        )

    @classmethod
    def from_dialler(
        cls, dialler: Dialler, address: str, *, token: str = "", caller: str = ""
    ) -> HttpClient:
        """Return a client that reaches a Unix socket through `dialler`, and owns the dialler."""
        return cls("http://localhost", address, dialler=dialler, token=token, caller=caller)

    @classmethod
    def tls(
        cls,
        host: str,
        port: int,
        *,
        token: str,
        ca: str | Path | ssl.SSLContext,
        caller: str = "",
    ) -> HttpClient:
        """Return an HTTPS client. `ca` is a PEM file with the cluster's CA, or a context.

        :raises BlixardError: FAILED_PRECONDITION if the file holds no certificates.
        """
        context = ca if isinstance(ca, ssl.SSLContext) else _ssl_context(ca)
        authority = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        url = f"https://{authority}"
        return cls(url, url, context=context, token=token, caller=caller)

    async def unary(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - named by Endpoint
        body: AsyncIterator[bytes] | None = None,
    ) -> Value:
        """Run a unary or upload call and return the reply."""
        check_body(method, body)
        async with (
            _enforce_deadline(method, deadline_after(timeout)),
            self._open_response(method, request, request_id, timeout, body) as reply,
        ):
            return decode_reply(method.reply, await reply.read())

    async def stream(
        self,
        method: Method,
        request: Value,
        *,
        request_id: str = "",
        timeout: float | None = None,  # noqa: ASYNC109 - named by Endpoint
        inputs: AsyncIterator[Value] | None = None,
    ) -> AsyncGenerator[Value, None]:
        """Run a streaming call and yield its replies."""
        check_inputs(method, inputs)
        deadline = deadline_after(timeout)
        source = (
            self._server_stream(method, request, request_id, timeout)
            if inputs is None
            else self._bidirectional(method, request, request_id, timeout, inputs)
        )
        async with aclosing(source) as items:
            while True:
                # Apply the timeout to each read separately. A timeout that enclosed the yield could
                # fire while the consumer's code runs, and would cancel that code.
                async with _enforce_deadline(method, deadline):
                    item = await anext(items, None)
                if item is None:
                    return
                yield item

    async def close(self) -> None:
        """Close all connections and cancel the calls in progress."""
        if self._session is not None:
            await self._session.close()
            self._session = None
        if self._dialler is not None:
            await self._dialler.close()

    async def _server_stream(
        self, method: Method, request: Value, request_id: str, seconds: float | None
    ) -> AsyncGenerator[Value, None]:
        async with (
            self._open_response(method, request, request_id, seconds, None) as reply,
            aclosing(_read_lines(reply.content)) as lines,
        ):
            async for line in lines:
                if line.startswith(ERROR_LINE) and (error := decode_error(line)):
                    raise error
                yield decode_reply(method.reply, line)

    async def _bidirectional(
        self,
        method: Method,
        request: Value,
        request_id: str,
        seconds: float | None,
        inputs: AsyncIterator[Value],
    ) -> AsyncGenerator[Value, None]:
        check_integers(request)
        url = self._method_url(method).with_query(request=_encode_request(request).decode())
        try:
            async with (
                self._get_session().ws_connect(
                    url,
                    headers=self._headers(request_id, seconds),
                    timeout=aiohttp.ClientWSTimeout(ws_close=CLOSE_TIMEOUT_SECONDS),
                    max_msg_size=0,
                ) as websocket,
                aclosing(replies(websocket, inputs)) as items,
            ):
                async for item in items:
                    yield decode_reply(method.reply, item)
        except InputsFailed as failed:
            raise failed.error from None
        except (aiohttp.ClientError, OSError) as error:
            raise self._connection_error(error) from error

    @asynccontextmanager
    async def _open_response(
        self,
        method: Method,
        request: Value,
        request_id: str,
        seconds: float | None,
        body: AsyncIterator[bytes] | None,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send the request and yield a successful response whose body is still unread."""
        check_integers(request)
        upload = None if body is None else _Upload(body)
        try:
            async with self._request(
                method, _encode_request(request), request_id, seconds, upload
            ) as reply:
                if reply.status != HTTPStatus.OK:
                    data = await reply.read()
                    raise decode_error(data) or self._not_blixard_error(reply.status)
                yield reply
        except (aiohttp.ClientError, OSError) as error:
            if upload is not None and upload.error is not None:
                raise upload.error from None
            raise self._connection_error(error) from error

    def _connection_error(self, error: Exception) -> BlixardError:
        if isinstance(error, aiohttp.ClientConnectorError):
            return unreachable(self._address, error.os_error)
        if isinstance(error, aiohttp.ClientResponseError):
            return Unreachable(
                Code.UNAVAILABLE,
                f"the server at {self._address} does not speak HTTP: use grpc:// for a gRPC port",
                field="endpoint",
            )
        if self._dialler is not None:
            return self._dialler.lost(str(error) or type(error).__name__)
        return unavailable(self._address, str(error) or type(error).__name__)

    def _request(
        self,
        method: Method,
        data: bytes,
        request_id: str,
        seconds: float | None,
        upload: _Upload | None,
    ) -> AbstractAsyncContextManager[aiohttp.ClientResponse]:
        headers = {"Content-Type": JSON, **self._headers(request_id, seconds)}
        url = self._method_url(method)
        if upload is None:
            return self._get_session().post(url, data=data, headers=headers)
        headers["Content-Type"] = "application/octet-stream"
        url = url.with_query(request=data.decode())
        return self._get_session().post(url, data=upload, headers=headers, expect100=True)

    def _headers(self, request_id: str, seconds: float | None) -> dict[str, str]:
        # On a local socket, compression costs more time than it saves.
        headers = {"Accept-Encoding": "identity"} if self._socket_path else {}
        if self._token:
            headers["Authorization"] = f"Bearer {self._token}"
        if request_id:
            headers["Blixard-Request-Id"] = request_id
        if self._caller:
            headers["Blixard-Caller"] = self._caller
        if seconds is not None:
            headers["Blixard-Timeout"] = f"{max(seconds, 0.0):.6f}"
        return headers

    def _method_url(self, method: Method) -> URL:
        return URL(f"{self._url}{PREFIX}{method.key}")

    async def _raise_upgrade_error(
        self, request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Raise the daemon's error if the daemon refuses a WebSocket upgrade.

        Without this middleware, aiohttp would discard the response body that contains the error.
        """
        reply = await handler(request)
        if "Upgrade" in request.headers and reply.status != HTTPStatus.SWITCHING_PROTOCOLS:
            data = await reply.read()
            raise decode_error(data) or self._not_blixard_error(reply.status)
        return reply

    def _get_session(self) -> aiohttp.ClientSession:
        if self._session is None:
            connector: aiohttp.BaseConnector
            if self._dialler is not None:
                connector = DiallingConnector(self._dialler, keepalive_seconds=_KEEPALIVE_SECONDS)
            elif self._socket_path:
                connector = aiohttp.UnixConnector(
                    self._socket_path, limit=0, keepalive_timeout=_KEEPALIVE_SECONDS
                )
            else:
                connector = aiohttp.TCPConnector(
                    ssl=self._context or True,
                    limit=0,
                    keepalive_timeout=_KEEPALIVE_SECONDS,
                    socket_factory=keepalive_socket,
                )
            self._session = aiohttp.ClientSession(
                connector=connector,
                cookie_jar=aiohttp.DummyCookieJar(),
                # There is no total timeout, because each call has its own deadline.
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=_CONNECT_SECONDS),
                read_bufsize=_READ_BUFFER_BYTES,
                trust_env=False,
                middlewares=(self._raise_upgrade_error,),
            )
        return self._session

    def _not_blixard_error(self, status: int) -> BlixardError:
        return BlixardError(
            Code.UNAVAILABLE,
            f"{self._address} responded with status {status} and no Blixard error: check that the "
            "server is blixardd",
        )


class _Upload:
    """Wraps an upload's body to record an exception from the body, which aiohttp would hide."""

    def __init__(self, body: AsyncIterator[bytes]) -> None:
        self._body = body
        self.error: Exception | None = None

    async def __aiter__(self) -> AsyncGenerator[bytes, None]:
        try:
            async for part in self._body:
                yield part
        except Exception as error:
            self.error = error
            raise


async def _read_lines(content: aiohttp.StreamReader) -> AsyncGenerator[bytes, None]:
    """Yield complete lines of any length. StreamReader's readline rejects long lines."""
    rest: list[bytes] = []
    async for part in content.iter_any():
        first, *others = part.split(b"\n")
        rest.append(first)
        for other in others:
            yield b"".join(rest)
            rest = [other]
    if last := b"".join(rest):
        # blixardd ends every line with a newline, so a last line without one is unexpected. Yield
        # the line anyway, so that the decoder can report invalid data.
        yield last


@asynccontextmanager
async def _enforce_deadline(method: Method, deadline: float | None) -> AsyncIterator[None]:
    limit = asyncio.timeout_at(deadline)
    try:
        async with limit:
            yield
    except TimeoutError as error:
        if not limit.expired():
            raise
        raise BlixardError(
            Code.DEADLINE_EXCEEDED, f"{method.key} did not finish before its deadline"
        ) from error


def _encode_request(request: Value) -> bytes:
    try:
        return msgspec.json.encode(without_defaults(request))
    except (TypeError, ValueError) as error:
        raise BlixardError(Code.INVALID_ARGUMENT, f"cannot encode the request: {error}") from error


def _ssl_context(ca: str | Path) -> ssl.SSLContext:
    try:
        return ssl.create_default_context(cafile=str(ca))
    except (OSError, ssl.SSLError) as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"cannot read a CA certificate from {ca}: {error}"
        ) from error
