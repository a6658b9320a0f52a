"""Generic gRPC handlers that decode, dispatch and encode the calls of every API method."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from functools import partial
from typing import Any

import grpc
from google.protobuf.message import DecodeError
from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema import convert
from blixard.schema.descriptors import PACKAGE, message_class
from blixard.schema.methods import BY_KEY, Kind, Method
from blixard.services.base.call import Call, Dispatcher
from blixard.transport import large_messages
from blixard.transport.calls import (
    UNKNOWN,
    Observer,
    Origin,
    deadline_after,
    find_method,
    observe_call,
    run_stream,
    run_unary,
)
from blixard.transport.grpc.errors import status_of
from blixard.transport.grpc.serving import send_headers
from blixard.transport.grpc.unsent_replies import UnsentReplies
from blixard.transport.limits import Limits
from blixard.transport.stream_keepalive import StreamKeepalive

TRANSPORT_NAME = "grpc"
REQUEST_ID_KEY = "blixard-request-id"
CALLER_KEY = "blixard-caller"


Identify = Callable[[Any], Origin]
"""Returns a call's origin, given its context.

:raises BlixardError: UNAUTHENTICATED.
"""


class MethodHandlers(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """Serves every API method under ``/blixard.v1.<Service>/<Method>``.

    The handlers receive bytes and decode the messages themselves. If grpc decoded them, it would
    report a malformed message as an INTERNAL error.

    :param keepalive: send keepalive items on idle streams, so that proxies do not close them.
        Connections between nodes pass no proxy and do not need them.
    """

    def __init__(
        self,
        dispatcher: Dispatcher,
        identify: Identify,
        *,
        observer: Observer,
        limits: Limits,
        transport: str = TRANSPORT_NAME,
        keepalive: bool = False,
    ) -> None:
        self._keepalive = keepalive
        self._transport = transport
        self._dispatcher = dispatcher
        self._identify = identify
        self._observer = observer
        self._limits = limits
        self._unsent_replies = UnsentReplies(limits.max_caller_memory_bytes)
        self._handlers = {
            f"/{PACKAGE}.{method.key}": self._handler(method) for method in BY_KEY.values()
        }

    def service(self, details: Any) -> Any:
        """Return the handler for a path, or None to leave the path to other generic handlers."""
        path: str = details.method
        if path in self._handlers or not path.startswith(f"/{PACKAGE}."):
            return self._handlers.get(path)
        return grpc.stream_stream_rpc_method_handler(self._unknown_method_handler(path))

    def _handler(self, method: Method) -> Any:
        # Every handler reads its own request. Otherwise grpc would buffer the request before the
        # caller is authenticated, and would wait for it without a timeout.
        if method.kind is Kind.UPLOAD:
            return grpc.stream_unary_rpc_method_handler(self._upload_handler(method))
        if method.kind is Kind.BIDIRECTIONAL:
            return grpc.stream_stream_rpc_method_handler(self._bidirectional_handler(method))
        if method.kind is Kind.SERVER_STREAM:
            return grpc.stream_stream_rpc_method_handler(self._stream_handler(method))
        return grpc.stream_unary_rpc_method_handler(self._unary_handler(method))

    def _unary_handler(self, method: Method) -> Callable[[Any, Any], Any]:
        async def unary(_: Any, context: Any) -> bytes:
            try:
                with observe_call(self._observer, self._transport, method.key):
                    origin = self._identify(context)
                    request = await self._read_request(method, context)
                    call = self._build_call(method, origin, request, context)
                    return await self._run_unary(call, context)
            except BlixardError as error:
                return await abort(context, error)

        return unary

    def _stream_handler(self, method: Method) -> Callable[[Any, Any], Any]:
        async def stream(_: Any, context: Any) -> None:
            try:
                with observe_call(self._observer, self._transport, method.key):
                    origin = self._identify(context)
                    request = await self._read_request(method, context)
                    call = self._build_call(method, origin, request, context)
                    await self._send_replies(call, context)
            except (BlixardError, ConnectionError) as error:
                await abort(context, error)

        return stream

    def _upload_handler(self, method: Method) -> Callable[[AsyncIterator[bytes], Any], Any]:
        async def upload(frames: AsyncIterator[bytes], context: Any) -> bytes:
            try:
                with observe_call(self._observer, self._transport, method.key):
                    origin = self._identify(context)
                    request = await self._read_upload_request(method, frames)
                    async with aclosing(self._read_upload_body(method, frames)) as body:
                        call = self._build_call(method, origin, request, context, body)
                        return await self._run_unary(call, context)
            except BlixardError as error:
                return await abort(context, error)

        return upload

    def _bidirectional_handler(self, method: Method) -> Callable[[AsyncIterator[bytes], Any], Any]:
        async def bidirectional(frames: AsyncIterator[bytes], context: Any) -> None:
            try:
                with observe_call(self._observer, self._transport, method.key):
                    origin = self._identify(context)
                    request = await large_messages.decode(
                        method.request, await self._next_frame(frames) or b""
                    )
                    async with aclosing(_read_inputs(method, frames)) as inputs:
                        call = self._build_call(method, origin, request, context, inputs=inputs)
                        await self._send_replies(call, context)
            except (BlixardError, ConnectionError) as error:
                await abort(context, error)

        return bidirectional

    async def _send_replies(self, call: Call, context: Any) -> None:
        """Send a stream's items.

        :raises ConnectionError: if the caller has stopped reading.
        """
        write = partial(self._write, call, context)
        keepalive = StreamKeepalive(call.method, self._limits, _headers_are_sent, write)
        if self._keepalive:
            await send_headers(context)  # The peer server has done so for calls between nodes.
            call = replace(call, on_accepted=keepalive.start)
        async with aclosing(keepalive), aclosing(run_stream(self._dispatcher, call)) as items:
            async for item in items:
                await keepalive.send(item)

    async def _write(self, call: Call, context: Any, item: Value) -> None:
        data = convert.encode(item)
        release = self._unsent_replies.charge(call, len(data))
        try:
            async with asyncio.timeout(self._limits.write_seconds):
                await context.write(data)
        except BaseException as error:
            # grpc cannot withdraw a message, and holds it until the call ends.
            context.add_done_callback(lambda _: release())
            if isinstance(error, TimeoutError | grpc.aio.InternalError):
                raise ConnectionResetError("the caller has stopped reading") from error
            raise
        release()

    async def _run_unary(self, call: Call, context: Any) -> bytes:
        data = await large_messages.encode(await run_unary(self._dispatcher, call))
        release = self._unsent_replies.charge(call, len(data))
        context.add_done_callback(lambda _: release())
        return data

    def _unknown_method_handler(self, path: str) -> Callable[[Any, Any], Any]:
        async def unknown(_: Any, context: Any) -> None:
            try:
                with observe_call(self._observer, self._transport, UNKNOWN):
                    self._identify(context)
                    find_method(path.removeprefix(f"/{PACKAGE}."))
            except BlixardError as error:
                # gRPC prescribes the status UNIMPLEMENTED for an unknown method. The Blixard code
                # stays NOT_FOUND, as on the other transports.
                missing = error.code is Code.NOT_FOUND
                await abort(context, error, grpc.StatusCode.UNIMPLEMENTED if missing else None)

        return unknown

    def _build_call(
        self,
        method: Method,
        origin: Origin,
        request: Value,
        context: Any,
        body: AsyncIterator[bytes] | None = None,
        inputs: AsyncIterator[Value] | None = None,
    ) -> Call:
        metadata = dict(context.invocation_metadata() or ())
        return Call(
            method=method,
            request=request,
            principal=origin.principal,
            entry_node=origin.forwarded_by,
            address=origin.address,
            transport=self._transport,
            request_id=str(metadata.get(REQUEST_ID_KEY, "")),
            caller=str(metadata.get(CALLER_KEY, "")),
            deadline=deadline_after(context.time_remaining()),
            body=body,
            inputs=inputs,
        )

    async def _next_frame(self, frames: AsyncIterator[bytes]) -> bytes | None:
        """Return the next frame within the read timeout, or None at the end of the stream."""
        try:
            async with asyncio.timeout(self._limits.read_seconds):
                return await anext(frames, None)
        except TimeoutError as error:
            raise _stalled_error(self._limits) from error

    async def _read_request(self, method: Method, context: Any) -> Value:
        try:
            async with asyncio.timeout(self._limits.read_seconds):
                data = await context.read()
        except TimeoutError as error:
            raise _stalled_error(self._limits) from error
        if data is grpc.aio.EOF:
            raise BlixardError(Code.INVALID_ARGUMENT, "the call contains no request")
        return await large_messages.decode(method.request, data)

    async def _read_upload_request(self, method: Method, frames: AsyncIterator[bytes]) -> Value:
        data = await self._next_frame(frames)
        frame = None if data is None else _decode_frame(method, data)
        if frame is None or not frame.HasField("request"):
            raise BlixardError(
                Code.INVALID_ARGUMENT,
                "the first frame of an upload must contain the request",
                field="request",
            )
        return convert.from_message(method.request, frame.request)

    async def _read_upload_body(
        self, method: Method, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        while True:
            data = await self._next_frame(frames)
            if data is None:
                # gRPC ends the stream in the same way whether the caller died or finished. The
                # caller must therefore send an empty frame as an end marker, so that a truncated
                # image is not accepted as complete.
                raise BlixardError(
                    Code.UNAVAILABLE, "the upload ended without the empty frame that completes it"
                )
            frame = _decode_frame(method, data)
            if frame.HasField("request"):
                raise BlixardError(
                    Code.INVALID_ARGUMENT,
                    "only the first frame may contain a request",
                    field="request",
                )
            if not frame.data:
                return
            yield frame.data


async def _headers_are_sent() -> None:
    """Do nothing, because a gRPC stream sends its headers at the start."""


async def _read_inputs(method: Method, frames: AsyncIterator[bytes]) -> AsyncGenerator[Value, None]:
    """Yield the caller's items, with no read timeout.

    If the caller disconnects, the items end and the call is cancelled. grpc reports these two
    events in either order. A handler that returns when its input ends may therefore be counted as
    successful before the cancellation arrives.
    """
    async for data in frames:
        yield convert.decode(method.request, data)


def _decode_frame(method: Method, data: bytes) -> Any:
    name = f"{method.name}Frame"
    try:
        return message_class(name).FromString(data)
    except DecodeError as error:
        raise BlixardError(
            Code.INVALID_ARGUMENT, f"the frame is not a {PACKAGE}.{name} message"
        ) from error


async def abort(
    context: Any, error: BlixardError | ConnectionError, status: grpc.StatusCode | None = None
) -> bytes:
    """End the call with `error`, optionally overriding its status. Always raises."""
    if isinstance(error, ConnectionError):
        error = BlixardError(Code.DEADLINE_EXCEEDED, str(error))
    status, details, trailing = status_of(error, status)
    try:
        await context.abort(status, details, trailing)
    except grpc.aio.InternalError as gone:
        # The caller has cancelled or its deadline has passed, so the error cannot be delivered.
        raise asyncio.CancelledError from gone
    return b""


def _stalled_error(limits: Limits) -> BlixardError:
    return BlixardError(
        Code.DEADLINE_EXCEEDED,
        f"timed out reading the request body after {limits.read_seconds:g} s",
    )
