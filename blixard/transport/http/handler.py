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
    check_reader,
    deadline_after,
    find_method,
    observed,
    run_stream,
    run_unary,
)
from blixard.transport.http import openapi, repeated_keys, tickets
from blixard.transport.http.body import read_request, read_upload
from blixard.transport.http.codec import PREFIX, decode_request, encode_error
from blixard.transport.http.replies import LineStream, WrongVerbError, failure, plain, send
from blixard.transport.http.upgrade import Conversation
from blixard.transport.limits import Limits
from blixard.transport.proxies import FORWARDED_FOR, Proxies
from blixard.transport.pulse import Pulse

WIRE = "http"
_PEERCRED = struct.Struct("3i")  # struct ucred: pid, uid, gid; unix(7), SO_PEERCRED
_UNCOUNTED = frozenset({"/health", "/ready", "/metrics"})
"""Paths exempt from rate limits, so that a busy token cannot make a node look down."""


class Handler:
    """Serves HTTP requests, independently of the kind of listener."""

    def __init__(
        self, dispatcher: Dispatcher, *, observer: Observer, limits: Limits, proxies: Proxies
    ) -> None:
        self._dispatcher = dispatcher
        self._observer = observer
        self._limits = limits
        self._proxies = proxies
        self._pages = {
            "/health": self._health,
            "/ready": self._ready,
            "/metrics": self._metrics,
            openapi.PATH: self._openapi,
        }

    async def answer(self, request: web.BaseRequest) -> web.StreamResponse:
        """Serve one request. The handler is cancelled if the client disconnects."""
        try:
            with observed(self._observer, WIRE, self._key(request)) as outcome:
                reply = await self._serve(request, outcome)
            if isinstance(reply, web.WebSocketResponse):
                await reply.close()  # after the call is recorded, so a disconnect is no error
            return reply
        except BlixardError as error:
            return await send(request, failure(error), self._limits)

    def _key(self, request: web.BaseRequest) -> str:
        key = request.path.removeprefix(PREFIX)
        return key if key in BY_KEY or key in self._pages or key == tickets.PATH else UNKNOWN

    async def _serve(self, request: web.BaseRequest, outcome: Outcome) -> web.StreamResponse:
        if not request.path.startswith(PREFIX):
            return await send(request, await self._page(request), self._limits)
        if request.method == "GET" and (ticket := tickets.offered(request)):
            return await self._by_ticket(request, ticket, outcome)
        principal = self._identify(request)
        method = self._route(request)
        if method.kind is Kind.BIDIRECTIONAL:
            return await self._bidirectional(request, method, principal, outcome)
        if method.kind is Kind.UPLOAD:
            message = _in_address(request, method)
            body = read_upload(request, self._limits, binary=_unchecked_disk(method, message))
            async with aclosing(body):
                call = self._call(request, method, principal, message, body)
                return await self._unary(request, call, repeated_keys.warning(_address(request)))
        data = await read_request(request, self._limits)
        message, warning = decode_request(method.request, data), repeated_keys.warning(data)
        if method.kind is Kind.SERVER_STREAM:
            lines = LineStream(request, self._limits, _warned(warning))
            return await self._stream(request, method, principal, message, outcome, lines)
        return await self._unary(request, self._call(request, method, principal, message), warning)

    async def _page(self, request: web.BaseRequest) -> web.Response:
        """Return the response for a path that is not an API method."""
        principal = self._identify(request, counted=request.path not in _UNCOUNTED)
        if request.path == tickets.PATH:
            return await self._ticket(request, principal)
        if (page := self._pages.get(request.path)) is None:
            raise BlixardError(
                Code.NOT_FOUND,
                f"there is nothing at {request.path[:200]}: API calls use "
                f"{PREFIX}<Service>/<Method>, and the other paths are {', '.join(self._pages)}",
            )
        if request.method not in ("GET", "HEAD"):
            raise WrongVerbError(request.path, "GET")
        check_reader(principal)
        return await page(principal)

    def _identify(self, request: web.BaseRequest, *, counted: bool = True) -> Principal:
        connection = request.get_extra_info("socket")
        if connection is not None and connection.family == socket.AF_UNIX:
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
                # A browser presents its certificate for any page, including a hostile one.
                raise BlixardError(
                    Code.PERMISSION_DENIED,
                    "requests from web pages cannot authenticate with a certificate: send a token",
                )
            return self._dispatcher.certified(certificate, counted=counted)
        return authenticate(self._dispatcher, authorization, counted=counted)

    def _route(self, request: web.BaseRequest) -> Method:
        method = find_method(request.path.removeprefix(PREFIX))
        verb = "GET" if method.kind is Kind.BIDIRECTIONAL else "POST"  # RFC 6455 requires GET
        if request.method != verb:
            raise WrongVerbError(request.path, verb)
        if request.headers.get("Content-Encoding", "identity").lower() != "identity":
            raise invalid(
                "Content-Encoding", "no content encoding is supported: send the body uncompressed"
            )
        return method

    def _call(
        self,
        request: web.BaseRequest,
        method: Method,
        principal: Principal,
        asked: Value,
        body: AsyncGenerator[bytes, None] | None = None,
        inputs: AsyncGenerator[Value, None] | None = None,
        accepted: Callable[[], None] | None = None,
    ) -> Call:
        address = request.remote or ""
        if address and self._proxies:
            address = self._proxies.caller(address, request.headers.getall(FORWARDED_FOR, ()))
        return Call(
            method=method,
            request=asked,
            principal=principal,
            wire=WIRE,
            request_id=request.headers.get("Blixard-Request-Id", ""),
            caller=request.headers.get("Blixard-Caller", ""),
            deadline=deadline_after(_timeout(request.headers.get("Blixard-Timeout"))),
            body=body,
            inputs=inputs,
            address=address,
            accepted=accepted,
        )

    async def _unary(
        self, request: web.BaseRequest, call: Call, warning: str
    ) -> web.StreamResponse:
        reply = await run_unary(self._dispatcher, call)
        if warning and (others := getattr(reply, "warnings", None)) is not None:
            reply = msgspec.structs.replace(reply, warnings=(*others, warning))
        response = plain(msgspec.json.encode(reply))
        if warning:
            response.headers.update(_warned(warning))
        return await send(request, response, self._limits)

    async def _stream(
        self,
        request: web.BaseRequest,
        method: Method,
        principal: Principal,
        asked: Value,
        outcome: Outcome,
        lines: LineStream,
    ) -> web.StreamResponse:
        pulse = Pulse(
            method, self._limits, lines.begin, lambda item: lines.write(msgspec.json.encode(item))
        )
        call = self._call(request, method, principal, asked, accepted=pulse.accepted)
        try:
            async with aclosing(pulse), aclosing(run_stream(self._dispatcher, call)) as items:
                async for item in items:
                    await pulse.send(item)
        except BlixardError as error:
            if not lines.started:
                raise
            outcome.code = error.code.value
            await lines.write(encode_error(error))
        return await lines.finish()

    async def _by_ticket(
        self, request: web.BaseRequest, ticket: str, outcome: Outcome
    ) -> web.StreamResponse:
        """Serve a browser's call. The ticket is verified before the call is dispatched."""
        key = request.path.removeprefix(PREFIX)
        if key not in tickets.OPENED:
            raise BlixardError(
                Code.UNAUTHENTICATED,
                f"a console ticket is valid only for {', '.join(tickets.OPENED)}",
            )
        method = BY_KEY[key]
        name = getattr(_in_address(request, method), "name", "")
        principal = self._dispatcher.redeem(ticket, key, name)
        return await self._bidirectional(request, method, principal, outcome)

    async def _bidirectional(
        self, request: web.BaseRequest, method: Method, principal: Principal, outcome: Outcome
    ) -> web.StreamResponse:
        conversation = Conversation(request, self._limits)
        conversation.check()
        message = _in_address(request, method)
        async with aclosing(conversation.inputs(method)) as inputs:
            call = self._call(request, method, principal, message, inputs=inputs)
            async with conversation.open():
                try:
                    async with aclosing(run_stream(self._dispatcher, call)) as items:
                        async for item in items:
                            await conversation.send(msgspec.json.encode(item))
                except BlixardError as error:
                    outcome.code = error.code.value
                    await conversation.fail(error)
        if conversation.hung_up:
            outcome.code = CANCELLED
        return conversation.reply

    async def _ticket(self, request: web.BaseRequest, principal: Principal) -> web.Response:
        if request.method != "POST":
            raise WrongVerbError(request.path, "POST")
        check_reader(principal)
        data = await read_request(request, self._limits)
        reply = plain(tickets.issue(self._dispatcher, principal, data))
        reply.headers["Cache-Control"] = "no-store"
        return reply

    async def _health(self, principal: Principal) -> web.Response:
        return plain(b'{"status":"alive"}')

    async def _ready(self, principal: Principal) -> web.Response:
        if reason := self._dispatcher.readiness():
            return failure(BlixardError(Code.UNAVAILABLE, reason))
        return plain(b'{"status":"ready"}')

    async def _metrics(self, principal: Principal) -> web.Response:
        return plain(await self._dispatcher.metrics_text(principal), openapi.METRICS_TYPE)

    async def _openapi(self, principal: Principal) -> web.Response:
        return plain(await asyncio.to_thread(openapi.encoded))


def _in_address(request: web.BaseRequest, method: Method) -> Value:
    """Decode the request from the query string, for a call whose body carries other data."""
    return decode_request(method.request, _address(request))


def _address(request: web.BaseRequest) -> bytes:
    return request.query.get("request", "").encode()


def _warned(warning: str) -> dict[str, str]:
    return {repeated_keys.HEADER: warning} if warning else {}


def _unchecked_disk(method: Method, asked: Value) -> bool:
    """Return whether an upload is not a guest file and states neither its hash nor its size."""
    hash_or_size = getattr(asked, "sha256", "") or getattr(asked, "size_bytes", 0)
    return method.permission != "vm.exec" and not hash_or_size


def _timeout(text: str | None) -> float | None:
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
