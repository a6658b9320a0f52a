"""Makes authenticated gRPC calls to etcd, switching to the next endpoint when one fails.

This module uses gRPC because that is the API that etcd supports best. Apart from this module, only
the gRPC transport imports grpc.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import grpc

from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.errors import (
    Compacted,
    DatabaseFull,
    EtcdError,
    LeaseLost,
    RequestRejected,
    UncertainOutcome,
)
from blixard.consensus.etcd.messages import REPLIES, AuthenticateRequest
from blixard.model.syntax.text_files import NotText, decode

_Status = grpc.StatusCode
_OPTIONS = (
    ("grpc.enable_retries", 0),
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    # Reconnect to a restarted etcd member within a second instead of up to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # Despite its name, this option is the timeout of one connection attempt.
    ("grpc.min_reconnect_backoff_ms", 5000),
    # A watch can be idle for hours, so keepalives are needed to detect a broken connection. etcd
    # accepts at most one ping every 5 s.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
)
_CALL_SECONDS = 5.0
_EXPIRED_TOKEN_MESSAGES = ("invalid auth token", "auth store is old", "user name is empty")


class _Channel:
    """A gRPC channel to one endpoint, and the TLS file contents that it was created with."""

    def __init__(self, endpoint: str, files: tuple[bytes | None, ...]) -> None:
        self.files = files
        target = urlsplit(endpoint).netloc
        if urlsplit(endpoint).scheme == "https":
            ca, certificate, key = files
            credentials = grpc.ssl_channel_credentials(ca, key, certificate)
            self.grpc = grpc.aio.secure_channel(target, credentials, options=_OPTIONS)
        else:
            self.grpc = grpc.aio.insecure_channel(target, options=_OPTIONS)


class Connection:
    """A connection to etcd for a single event loop. Every failed call raises an `EtcdError`."""

    def __init__(self, config: ClientConfig) -> None:
        self._config = config
        self._endpoint_index = 0
        self._channels: dict[int, _Channel] = {}
        self._retired: list[_Channel] = []
        self._token = ""
        self._auth_lock = asyncio.Lock()

    @property
    def endpoint(self) -> str:
        """The endpoint currently in use."""
        return self._config.endpoints[self._endpoint_index]

    async def call(self, method: str, request: Any) -> Any:
        """Make one unary call. If the endpoint does not respond, the next call uses another."""
        while True:
            token = await self._auth_token()
            endpoint_index = self._endpoint_index
            stub = self._channel().grpc.unary_unary(
                f"/etcdserverpb.{method}",
                request_serializer=type(request).SerializeToString,
                response_deserializer=REPLIES[method].FromString,
            )
            try:
                return await stub(request, timeout=_CALL_SECONDS, metadata=_metadata(token))
            except grpc.aio.AioRpcError as error:
                if not self._discard_token_if_expired(error, token):
                    raise self._handle_failure(error, endpoint_index) from error

    async def stream(
        self, method: str, request: Any, *, timeout_seconds: float | None = None
    ) -> AsyncGenerator[Any, None]:
        """Open a stream with one request and yield the responses until the stream fails."""
        token = await self._auth_token()
        endpoint_index = self._endpoint_index
        stub = self._channel().grpc.stream_stream(
            f"/etcdserverpb.{method}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=REPLIES[method].FromString,
        )
        # The hasleader header makes an etcd member end the stream when it loses its leader.
        # Without the header, a partitioned member would keep the stream open but send nothing.
        call = stub(timeout=timeout_seconds, metadata=(*_metadata(token), ("hasleader", "true")))
        try:
            await call.write(request)
            while (reply := await call.read()) is not grpc.aio.EOF:
                yield reply
            raise UncertainOutcome(f"etcd at {self.endpoint} ended the stream")
        except grpc.aio.AioRpcError as error:
            self._discard_token_if_expired(error, token)
            raise self._handle_failure(error, endpoint_index) from error
        except asyncio.InvalidStateError as error:
            # The stream ended before the request was written.
            self._switch_endpoint(endpoint_index)
            raise UncertainOutcome(f"etcd at {self.endpoint} refused the stream") from error
        finally:
            call.cancel()

    async def close(self) -> None:
        """Close all channels. No call may be in progress."""
        for channel in (*self._channels.values(), *self._retired):
            await channel.grpc.close()
        self._channels, self._retired = {}, []

    def _channel(self) -> _Channel:
        """Return the current endpoint's channel, creating it from the TLS files if needed."""
        channel = self._channels.get(self._endpoint_index)
        if channel is None:
            channel = self._channels[self._endpoint_index] = _Channel(
                self.endpoint, self._read_tls_files()
            )
        return channel

    def _read_tls_files(self) -> tuple[bytes | None, ...]:
        config = self._config
        return tuple(
            _read_file(path) for path in (config.ca_file, config.cert_file, config.key_file)
        )

    def _switch_endpoint(self, failed_index: int) -> None:
        """Switch from the failed endpoint to the next, unless another call already has."""
        if failed_index != self._endpoint_index:
            return
        if failed_index in self._channels and self._have_files_changed(
            self._channels[failed_index]
        ):
            # The TLS files have changed, so this endpoint needs a new channel. Do not close the old
            # channel yet, because closing would cancel the calls that still use it.
            self._retired.append(self._channels.pop(failed_index))
        self._endpoint_index = (failed_index + 1) % len(self._config.endpoints)

    def _have_files_changed(self, channel: _Channel) -> bool:
        try:
            return channel.files != self._read_tls_files()
        except RequestRejected:  # a file is being replaced
            return False

    def _handle_failure(self, error: Any, endpoint_index: int) -> EtcdError:
        failure = _translate_error(error, self._config.endpoints[endpoint_index])
        if isinstance(failure, UncertainOutcome):
            self._switch_endpoint(endpoint_index)
        return failure

    async def _auth_token(self) -> str:
        """Return the auth token, which is cached because password checks are slow."""
        if not self._config.user:
            return ""
        async with self._auth_lock:
            if not self._token:
                self._token = await self._authenticate()
            return self._token

    async def _authenticate(self) -> str:
        method, endpoint_index = "Auth/Authenticate", self._endpoint_index
        password = _read_password(self._config.password_file)
        request = AuthenticateRequest(name=self._config.user, password=password)
        stub = self._channel().grpc.unary_unary(
            f"/etcdserverpb.{method}",
            request_serializer=AuthenticateRequest.SerializeToString,
            response_deserializer=REPLIES[method].FromString,
        )
        try:
            reply = await stub(request, timeout=_CALL_SECONDS)
        except grpc.aio.AioRpcError as error:
            raise self._handle_failure(error, endpoint_index) from error
        return str(reply.token)

    def _discard_token_if_expired(self, error: Any, token: str) -> bool:
        """Return whether the auth token has expired. If so, the next call requests a new token."""
        if not token or not any(words in str(error.details()) for words in _EXPIRED_TOKEN_MESSAGES):
            return False
        if self._token == token:
            self._token = ""
        return True


def _metadata(token: str) -> tuple[tuple[str, str], ...]:
    return (("token", token),) if token else ()


def _read_password(path: Path | None) -> str:
    """Return the password in the file.

    :raises RequestRejected: if the file cannot be read.
    """
    try:
        return decode(_read_file(path) or b"").rstrip("\r\n")
    except NotText as error:
        raise RequestRejected(f"cannot read the etcd client file {path}: {error}") from None


def _read_file(path: Path | None) -> bytes | None:
    """Return the content of a small local file.

    :raises RequestRejected: if the file cannot be read.
    """
    if path is None:
        return None
    try:
        return path.read_bytes()
    except OSError as error:
        raise RequestRejected(
            f"cannot read the etcd client file {path}: {error.strerror}"
        ) from error


def _translate_error(error: Any, endpoint: str) -> EtcdError:
    """Convert a gRPC error to an `EtcdError`. Some cases differ only in the `details` text."""
    status, details = error.code(), str(error.details()).removeprefix("etcdserver: ")
    text = f"etcd at {endpoint}: {details}"
    if status is _Status.NOT_FOUND and "lease" in details:
        return LeaseLost(text)
    if status is _Status.OUT_OF_RANGE and "compacted" in details:
        return Compacted(text)
    if status is _Status.RESOURCE_EXHAUSTED and "space exceeded" in details:
        return DatabaseFull(
            f"{text}: its database has reached --quota-backend-bytes. Compact its history, "
            "defragment each member, then disarm the alarm (etcdctl compact, defrag, alarm disarm)"
        )
    if status is _Status.INVALID_ARGUMENT and "too large" in details:
        return RequestRejected(f"{text}: run etcd with --max-request-bytes at or above its default")
    if status in (
        _Status.PERMISSION_DENIED,
        _Status.UNAUTHENTICATED,
        _Status.INVALID_ARGUMENT,
        _Status.FAILED_PRECONDITION,  # a user is configured, but etcd has authentication disabled
        _Status.UNIMPLEMENTED,
    ):
        return RequestRejected(text)
    return UncertainOutcome(text)
