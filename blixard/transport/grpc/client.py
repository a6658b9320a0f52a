"""The gRPC client: an Endpoint over a Unix socket or TLS."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, contextmanager
from pathlib import Path
from typing import Any

import grpc

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema import convert
from blixard.schema.descriptors import PACKAGE, message_class
from blixard.schema.methods import Method
from blixard.transport.calls import check_body, check_inputs
from blixard.transport.grpc.errors import (
    current_status,
    error_of,
    most_specific_status,
    translate_channel_close,
)
from blixard.transport.grpc.handlers import CALLER_KEY, REQUEST_ID_KEY
from blixard.transport.grpc.window import WINDOW_OPTIONS
from blixard.transport.input_sender import CallEnded, InputSender
from blixard.transport.integers import check_integers
from blixard.transport.limits import MIB
from blixard.transport.unreachable import probe, unavailable, unreachable

_FRAME_BYTES = MIB // 4
_OPTIONS = (
    ("grpc.enable_retries", 0),
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    ("grpc.max_metadata_size", 32 * 1024),
    # Reconnect to a restarted daemon within a second, instead of up to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # Despite its name, this option is the timeout of one connection attempt. The timeout must allow
    # for a TLS handshake with a slow host.
    ("grpc.min_reconnect_backoff_ms", 20_000),
    # Give each channel its own connection. With grpc's process-wide pool, channels would also share
    # their reconnect backoff.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    *WINDOW_OPTIONS,
)


class GrpcClient:
    """An Endpoint, created with `unix`, `tls` or `from_channel`. Connects on first use."""

    def __init__(
        self,
        target: str,
        *,
        socket_path: str = "",
        credentials: Any = None,
        token: str = "",
        caller: str = "",
        metadata: tuple[tuple[str, str | bytes], ...] = (),
    ) -> None:
        self._caller = caller
        self._extra_metadata = metadata
        self._target = target
        self._socket_path = socket_path
        self._credentials = credentials
        self._token = token
        self._channel: Any = None

    @classmethod
    def unix(cls, path: str | Path, *, token: str = "", caller: str = "") -> GrpcClient:
        """Return a client for the daemon that listens on a Unix socket."""
        return cls(f"unix:{path}", socket_path=str(path), token=token, caller=caller)

    @classmethod
    def tls(cls, host: str, port: int, *, token: str, ca: bytes, caller: str = "") -> GrpcClient:
        """Return a TLS client. `ca` is the cluster's CA certificate in PEM."""
        target = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        credentials = grpc.ssl_channel_credentials(ca)
        return cls(target, credentials=credentials, token=token, caller=caller)

    @classmethod
    def from_channel(
        cls,
        channel: Any,
        target: str,
        *,
        caller: str,
        metadata: tuple[tuple[str, str | bytes], ...],
    ) -> GrpcClient:
        """Return a client on an existing channel, which the channel's owner closes.

        :param target: the name of the server in error messages.
        :param metadata: sent with each call.
        """
        client = cls(target, caller=caller, metadata=metadata)
        client._channel = channel
        return client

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
        data, path = _encode_request(request), f"/{PACKAGE}.{method.key}"
        settings = {"metadata": self._metadata(request_id), "timeout": timeout}
        try:
            with translate_channel_close(self._target):
                if body is None:
                    reply = await self._get_channel().unary_unary(path)(data, **settings)
                else:
                    reply = await _upload(
                        self._get_channel().stream_unary(path)(**settings), method, request, body
                    )
        except grpc.aio.AioRpcError as error:
            raise await self._translate_error(error) from error
        return convert.decode(method.reply, reply)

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
        if inputs is not None:
            items = self._bidirectional(method, request, request_id, timeout, inputs)
            async with aclosing(items):
                async for reply in items:
                    yield reply
            return
        data, path = _encode_request(request), f"/{PACKAGE}.{method.key}"
        call = self._get_channel().unary_stream(path)(
            data, metadata=self._metadata(request_id), timeout=timeout
        )
        try:
            with translate_channel_close(self._target):
                async for item in call:
                    yield convert.decode(method.reply, item)
        except grpc.aio.AioRpcError as error:
            raise await self._translate_error(error) from error
        finally:
            call.cancel()

    async def _bidirectional(
        self,
        method: Method,
        request: Value,
        request_id: str,
        seconds: float | None,
        inputs: AsyncIterator[Value],
    ) -> AsyncGenerator[Value, None]:
        check_integers(request)
        call = self._get_channel().stream_stream(f"/{PACKAGE}.{method.key}")(
            metadata=self._metadata(request_id), timeout=seconds
        )
        statuses: list[Any] = []
        call.add_done_callback(lambda ended: statuses.append(current_status(ended)))
        sender = _input_sender(call, request, inputs)
        try:
            async for item in call:
                yield convert.decode(method.reply, item)
        except grpc.aio.AioRpcError as error:
            raise await self._translate_error(most_specific_status(statuses, error)) from error
        except asyncio.CancelledError:
            # grpc also raises CancelledError if the task that sends the inputs has cancelled the
            # call.
            if sender.error is not None:
                raise sender.error from None
            with translate_channel_close(self._target):
                raise
        finally:
            call.cancel()
            await sender.close()

    async def close(self) -> None:
        """Close all connections and cancel the calls in progress."""
        if self._channel is not None:
            await self._channel.close()
            self._channel = None

    def _get_channel(self) -> Any:
        if self._channel is None:
            self._channel = (
                grpc.aio.secure_channel(self._target, self._credentials, options=_OPTIONS)
                if self._credentials is not None
                else grpc.aio.insecure_channel(self._target, options=_OPTIONS)
            )
        return self._channel

    def _metadata(self, request_id: str) -> tuple[tuple[str, str | bytes], ...]:
        entries = [*self._extra_metadata]
        if self._token:
            entries.append(("authorization", f"Bearer {self._token}"))
        if request_id:
            entries.append((REQUEST_ID_KEY, request_id))
        if self._caller:
            entries.append((CALLER_KEY, self._caller))
        return tuple(entries)

    async def _translate_error(self, error: Any) -> BlixardError:
        daemon_error = error_of(
            error.code(), error.details() or "", error.trailing_metadata() or (), self._target
        )
        if daemon_error is not None:
            return daemon_error
        if self._socket_path:
            # Probe the socket to find the cause. grpc reports UNAVAILABLE both if the socket is
            # missing and if permission is denied.
            cause = await asyncio.to_thread(probe, self._socket_path)
            if cause is not None:
                return unreachable(self._target, cause)
        if error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED):
            return unavailable(self._target, error.details() or error.code().name)
        return BlixardError(
            Code.INTERNAL,
            f"{self._target} responded with {error.code().name} and no Blixard error: "
            f"{error.details()}",
        )


async def _upload(call: Any, method: Method, request: Value, body: AsyncIterator[bytes]) -> bytes:
    statuses: list[Any] = []
    call.add_done_callback(lambda ended: statuses.append(current_status(ended)))
    try:
        # The call can end before the body does, with a rejection or at the deadline.
        async with asyncio.TaskGroup() as tasks:
            sender = tasks.create_task(_send_upload(call, method, request, body))
            reply = bytes(await call)
            sender.cancel()
    except ExceptionGroup as group:
        # If both the call and the sending of the body fail, report the earlier failure, which
        # caused the other.
        first = group.exceptions[0]
        raise (
            most_specific_status(statuses, first)
            if isinstance(first, grpc.aio.AioRpcError)
            else first
        ) from None
    finally:
        call.cancel()
    return reply


async def _send_upload(
    call: Any, method: Method, request: Value, body: AsyncIterator[bytes]
) -> None:
    frame: Any = message_class(f"{method.name}Frame")  # its fields are known only at run time
    try:
        await call.write(frame(request=convert.to_message(request)).SerializeToString())
        async for part in body:
            for start in range(0, len(part), _FRAME_BYTES):
                data = bytes(part[start : start + _FRAME_BYTES])
                await call.write(frame(data=data).SerializeToString())
        await call.write(frame().SerializeToString())
        await call.done_writing()
    except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
        # The daemon has ended the call. The task that awaits the call gets the status.
        return


def _input_sender(call: Any, request: Value, inputs: AsyncIterator[Value]) -> InputSender[Value]:
    async def write(item: Value) -> None:
        data = _encode_request(item)
        with _translate_call_end():
            await call.write(data)

    async def finish() -> None:
        with _translate_call_end():
            await call.done_writing()

    async def abort() -> None:
        call.cancel()

    return InputSender(inputs, write=write, finish=finish, abort=abort, first=request)


@contextmanager
def _translate_call_end() -> Iterator[None]:
    try:
        yield
    except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
        raise CallEnded from error


def _encode_request(request: Value) -> bytes:
    check_integers(request)
    try:
        return convert.encode(request)
    except (TypeError, ValueError) as error:
        raise BlixardError(Code.INVALID_ARGUMENT, f"cannot encode the request: {error}") from error
