"""Serves one HTTP request: authenticates, routes, decodes, dispatches and responds."""

from __future__ import annotations

import asyncio
import math
import socket
import struct
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

import msgspec
from aiohttp import web

from blixard.aiokit.pacing import compute, paced
from blixard.aiokit.turn_queue import Work
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid
from blixard.schema.methods import BY_KEY, Kind, Method
from blixard.security.principal import Principal
from blixard.services.base.call import Call, Dispatcher
from blixard.transport.calls import (
    CANCELLED,
    UNKNOWN,
    Observer,
    Outcome,
    authenticate,
    check_has_role,
    deadline_after,
    find_method,
    observe_call,
    run_stream,
    run_unary,
)
from blixard.transport.http import openapi, sign_in, tickets, web_files
from blixard.transport.http.body import read_request, read_upload
from blixard.transport.http.codec import PREFIX, decode_request, encode_error
from blixard.transport.http.replies import (
    LineStream,
    MethodNotAllowedError,
    error_response,
    plain_response,
    send,
)
from blixard.transport.http.websocket_server import WebSocketCall
from blixard.transport.limits import Limits
from blixard.transport.proxies import FORWARDED_FOR, TrustedProxies
from blixard.transport.stream_keepalive import StreamKeepalive

TRANSPORT_NAME = "http"
_PEERCRED = struct.Struct("3i")  # struct ucred: pid, uid, gid; unix(7), SO_PEERCRED
_LARGE_JSON_BYTES = 128 * 1024
_RATE_LIMIT_EXEMPT = frozenset({"/health", "/ready", "/metrics"})
"""Paths that are exempt from rate limits.

Without the exemption, a monitoring system that exceeded its rate limit would report a healthy node
as down.
"""


class Handler:
    """Serves HTTP requests, independently of the kind of listener."""

    def __init__(
        self, dispatcher: Dispatcher, *, observer: Observer, limits: Limits, proxies: TrustedProxies
    ) -> None:
        self._dispatcher = dispatcher
        self._observer = observer
        self._limits = limits
        self._proxies = proxies
        self.sign_in = sign_in.SignInPaths(limits)
        self._web_files = web_files.WebFiles()
        self._pages = {
            "/health": self._health,
            "/ready": self._ready,
            "/metrics": self._metrics,
            openapi.PATH: self._openapi,
        }

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Serve one request. The handler is cancelled if the client disconnects."""
        try:
            with observe_call(self._observer, TRANSPORT_NAME, self._metric_key(request)) as outcome:
                reply = await self._serve(request, outcome)
            if isinstance(reply, web.WebSocketResponse):
                # Close the WebSocket only after the call has been recorded in the metrics.
                # Otherwise a client that disconnects during the close would make a successful call
                # count as failed.
                await reply.close()
            return reply
        except BlixardError as error:
            return await send(request, error_response(error), self._limits)

    def _metric_key(self, request: web.BaseRequest) -> str:
        if self._web_files.serves(request):
            return web_files.PREFIX
        if request.path in sign_in.ENDPOINTS:
            return request.path
        key = request.path.removeprefix(PREFIX)
        return key if key in BY_KEY or key in self._pages or key == tickets.PATH else UNKNOWN

    async def _serve(self, request: web.BaseRequest, outcome: Outcome) -> web.StreamResponse:
        if self._web_files.serves(request):
            return await send(request, await self._web_files.response(request), self._limits)
        if not request.path.startswith(PREFIX):
            return await send(request, await self._serve_page(request), self._limits)
        if request.method == "GET" and (ticket := tickets.ticket_in_handshake(request)):
            return await self._serve_with_ticket(request, ticket, outcome)
        principal = self._authenticate(request)
        method = self._route(request)
        if request.method == "GET":
            return await self._serve_websocket(request, method, principal, outcome)
        if method.kind is Kind.UPLOAD:
            message = _request_from_query(request, method)
            body = read_upload(request, self._limits, binary=_is_unverified_upload(method, message))
            async with aclosing(body):
                call = self._build_call(request, method, principal, message, body)
                return await self._serve_unary(request, call)
        data = await read_request(request, self._limits)
        if len(data) < _LARGE_JSON_BYTES:
            message = decode_request(method.request, data)
        else:
            message = await compute(decode_request, method.request, data)
        if method.kind is Kind.SERVER_STREAM:
            return await self._serve_stream(request, method, principal, message, outcome)
        return await self._serve_unary(
            request, self._build_call(request, method, principal, message)
        )

    async def _serve_page(self, request: web.BaseRequest) -> web.Response:
        """Return the response for a path that is not an API method."""
        if request.path in sign_in.ENDPOINTS:
            address = self._caller_address(request)
            return await self.sign_in.response(
                request, address, lambda: self._authenticate(request)
            )
        principal = self._authenticate(request, rate_limited=request.path not in _RATE_LIMIT_EXEMPT)
        if request.path == tickets.PATH:
            return await self._issue_ticket(request, principal)
        if (page := self._pages.get(request.path)) is None:
            raise BlixardError(
                Code.NOT_FOUND,
                f"there is nothing at {request.path[:200]}: API calls use "
                f"{PREFIX}<Service>/<Method>, and the other paths are {', '.join(self._pages)}",
            )
        if request.method not in ("GET", "HEAD"):
            raise MethodNotAllowedError(request.path, "GET")
        check_has_role(principal)
        return await paced(page(principal), Work(principal.describe(), request.path))

    def _authenticate(self, request: web.BaseRequest, *, rate_limited: bool = True) -> Principal:
        connection = request.get_extra_info("socket")
        is_unix = connection is not None and connection.family == socket.AF_UNIX
        if is_unix and "Authorization" not in request.headers:
            credentials = connection.getsockopt(
                socket.SOL_SOCKET, socket.SO_PEERCRED, _PEERCRED.size
            )
            return self._dispatcher.unix_principal(_PEERCRED.unpack(credentials)[1])
        authorization, tls = (
            request.headers.get("Authorization"),
            request.get_extra_info("ssl_object"),
        )
        certificate = None if authorization or tls is None else tls.getpeercert(binary_form=True)
        if certificate:
            if "Origin" in request.headers:
                # A browser presents the user's client certificate no matter which web page makes
                # the request. If the certificate were accepted here, a hostile page could act as
                # the user.
                raise BlixardError(
                    Code.PERMISSION_DENIED,
                    "requests from web pages cannot authenticate with a certificate: send a token",
                )
            return self._dispatcher.authenticate_certificate(certificate, rate_limited=rate_limited)
        return authenticate(self._dispatcher, authorization, rate_limited=rate_limited)

    def _caller_address(self, request: web.BaseRequest) -> str:
        address = request.remote or ""
        if not address or not self._proxies:
            return address
        return self._proxies.caller_address(address, request.headers.getall(FORWARDED_FOR, ()))

    def _route(self, request: web.BaseRequest) -> Method:
        method = find_method(request.path.removeprefix(PREFIX))
        is_websocket = method.kind is Kind.BIDIRECTIONAL or (
            method.key in tickets.TICKET_METHODS
            and request.headers.get("Upgrade", "").lower() == "websocket"
        )
        verb = "GET" if is_websocket else "POST"  # RFC 6455 requires GET
        if request.method != verb:
            raise MethodNotAllowedError(request.path, verb)
        if request.headers.get("Content-Encoding", "identity").lower() != "identity":
            raise invalid(
                "Content-Encoding", "no content encoding is supported: send the body uncompressed"
            )
        return method

    def _build_call(
        self,
        request: web.BaseRequest,
        method: Method,
        principal: Principal,
        message: Value,
        body: AsyncGenerator[bytes, None] | None = None,
        on_accepted: Callable[[], None] | None = None,
    ) -> Call:
        return Call(
            method=method,
            request=message,
            principal=principal,
            transport=TRANSPORT_NAME,
            request_id=request.headers.get("Blixard-Request-Id", ""),
            caller=request.headers.get("Blixard-Caller", ""),
            deadline=deadline_after(_parse_timeout(request.headers.get("Blixard-Timeout"))),
            body=body,
            address=self._caller_address(request),
            on_accepted=on_accepted,
        )

    async def _serve_unary(self, request: web.BaseRequest, call: Call) -> web.StreamResponse:
        reply = await run_unary(self._dispatcher, call)
        return await send(request, plain_response(msgspec.json.encode(reply)), self._limits)

    async def _serve_stream(
        self,
        request: web.BaseRequest,
        method: Method,
        principal: Principal,
        message: Value,
        outcome: Outcome,
    ) -> web.StreamResponse:
        lines = LineStream(request, self._limits)
        keepalive = StreamKeepalive(
            method, self._limits, lines.begin, lambda item: lines.write(msgspec.json.encode(item))
        )
        call = self._build_call(request, method, principal, message, on_accepted=keepalive.start)
        try:
            async with aclosing(keepalive), aclosing(run_stream(self._dispatcher, call)) as items:
                async for item in items:
                    await keepalive.send(item)
        except BlixardError as error:
            if not lines.started:
                raise
            outcome.code = error.code.value
            await lines.write(encode_error(error))
        return await lines.finish()

    async def _serve_with_ticket(
        self, request: web.BaseRequest, ticket: str, outcome: Outcome
    ) -> web.StreamResponse:
        """Serve a browser's call, which authenticates with a ticket (a short-lived credential).

        The ticket is verified before the call is dispatched.
        """
        key = request.path.removeprefix(PREFIX)
        if key not in tickets.TICKET_METHODS:
            raise BlixardError(
                Code.UNAUTHENTICATED,
                f"a console ticket is valid only for {', '.join(tickets.TICKET_METHODS)}",
            )
        method = BY_KEY[key]
        name = getattr(_request_from_query(request, method), "name", "")
        principal = self._dispatcher.redeem_ticket(ticket, key, name)
        return await self._serve_websocket(request, method, principal, outcome)

    async def _serve_websocket(
        self, request: web.BaseRequest, method: Method, principal: Principal, outcome: Outcome
    ) -> web.StreamResponse:
        websocket = WebSocketCall(request, self._limits)
        websocket.check_upgrade()
        message = _request_from_query(request, method)
        async with aclosing(websocket.inputs(method)) as inputs:
            call = self._build_call(request, method, principal, message)
            if method.kind is Kind.BIDIRECTIONAL:
                call = msgspec.structs.replace(call, inputs=inputs)
            else:
                websocket.expect_no_input()
            async with websocket.open():
                try:
                    async with aclosing(run_stream(self._dispatcher, call)) as items:
                        async for item in items:
                            await websocket.send(msgspec.json.encode(item))
                except BlixardError as error:
                    outcome.code = error.code.value
                    await websocket.fail(error)
        if websocket.client_closed:
            outcome.code = CANCELLED
        return websocket.reply

    async def _issue_ticket(self, request: web.BaseRequest, principal: Principal) -> web.Response:
        if request.method != "POST":
            raise MethodNotAllowedError(request.path, "POST")
        check_has_role(principal)
        data = await read_request(request, self._limits)
        reply = plain_response(tickets.issue(self._dispatcher, principal, data))
        reply.headers["Cache-Control"] = "no-store"
        return reply

    async def _health(self, principal: Principal) -> web.Response:
        return plain_response(b'{"status":"alive"}')

    async def _ready(self, principal: Principal) -> web.Response:
        if reason := self._dispatcher.readiness():
            return error_response(BlixardError(Code.UNAVAILABLE, reason))
        return plain_response(b'{"status":"ready"}')

    async def _metrics(self, principal: Principal) -> web.Response:
        return plain_response(await self._dispatcher.metrics_text(principal), openapi.METRICS_TYPE)

    async def _openapi(self, principal: Principal) -> web.Response:
        return plain_response(await asyncio.to_thread(openapi.encoded_document))


def _request_from_query(request: web.BaseRequest, method: Method) -> Value:
    """Decode the request from the query string, for a call whose body carries other data."""
    return decode_request(method.request, request.query.get("request", "").encode())


def _is_unverified_upload(method: Method, message: Value) -> bool:
    """Return whether an upload must be checked for damage caused by sending it as text.

    The check is needed if the request states neither a hash nor a size. A file that is copied into
    a guest is exempt, because it may really be plain text and the check would reject it.
    """
    hash_or_size = getattr(message, "sha256", "") or getattr(message, "size_bytes", 0)
    return method.permission != "vm.exec" and not hash_or_size


def _parse_timeout(text: str | None) -> float | None:
    if text is None:
        return None
    try:
        seconds = float(text)
    except ValueError:
        seconds = math.nan
    if not 0 <= seconds < math.inf:
        raise invalid(
            "Blixard-Timeout", f"{text[:40]!r} is not a number of seconds: for example 30.5"
        )
    return seconds
