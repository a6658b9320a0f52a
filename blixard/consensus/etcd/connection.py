"""Calls to etcd over gRPC: one endpoint at a time, the next one when it fails, and signed in.

The one module outside the gRPC wire that imports grpc: etcd speaks nothing else as well.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import grpc

from blixard.consensus.etcd.access import Access
from blixard.consensus.etcd.errors import Compacted, EtcdError, Full, LeaseLost, Refused, Uncertain
from blixard.consensus.etcd.messages import REPLIES, AuthenticateRequest
from blixard.model.saved_text import NotText, decode

_Status = grpc.StatusCode
_OPTIONS = (
    ("grpc.enable_retries", 0),
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    # A member that restarts is found again within a second, not within two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # Whatever its name says: how long one attempt may take.
    ("grpc.min_reconnect_backoff_ms", 5000),
    # A watch that is silent for hours must notice that its connection was cut. etcd takes pings
    # every 5 s at most.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
)
_CALL_SECONDS = 5.0
_SIGNED_OUT = ("invalid auth token", "auth store is old", "user name is empty")


class _Channel:
    """A gRPC channel to one endpoint, with the files it was made from."""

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
    """For one event loop. Every failure of a call is an `EtcdError`."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._at = 0
        self._channels: dict[int, _Channel] = {}
        self._retired: list[_Channel] = []
        self._token = ""
        self._signing_in = asyncio.Lock()

    @property
    def endpoint(self) -> str:
        """The one in use."""
        return self._access.endpoints[self._at]

    async def call(self, method: str, request: Any, *, seconds: float = _CALL_SECONDS) -> Any:
        """Ask once; the next call goes to the next endpoint where this one did not answer."""
        while True:
            token = await self._signed_in()
            at = self._at
            stub = self._channel().grpc.unary_unary(
                f"/etcdserverpb.{method}",
                request_serializer=type(request).SerializeToString,
                response_deserializer=REPLIES[method].FromString,
            )
            try:
                return await stub(request, timeout=seconds, metadata=_metadata(token))
            except grpc.aio.AioRpcError as error:
                if not self._signed_out(error, token):
                    raise self._failure(error, at) from error

    async def converse(
        self, method: str, request: Any, *, seconds: float | None = None
    ) -> AsyncGenerator[Any, None]:
        """Open a stream with one request and give what comes; it never ends but by failing."""
        token = await self._signed_in()
        at = self._at
        stub = self._channel().grpc.stream_stream(
            f"/etcdserverpb.{method}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=REPLIES[method].FromString,
        )
        # A member that has lost its cluster would stay silent, not knowing what it misses.
        call = stub(timeout=seconds, metadata=(*_metadata(token), ("hasleader", "true")))
        try:
            await call.write(request)
            while (reply := await call.read()) is not grpc.aio.EOF:
                yield reply
            raise Uncertain(f"etcd at {self.endpoint} ended the stream")
        except grpc.aio.AioRpcError as error:
            self._signed_out(error, token)
            raise self._failure(error, at) from error
        except asyncio.InvalidStateError as error:  # it ended before the request was written
            self._leave(at)
            raise Uncertain(f"etcd at {self.endpoint} refused the stream") from error
        finally:
            call.cancel()

    async def close(self) -> None:
        """End every connection; no call is under way."""
        for channel in (*self._channels.values(), *self._retired):
            await channel.grpc.close()
        self._channels, self._retired = {}, []

    def _channel(self) -> _Channel:
        """The current endpoint's channel, made anew where its certificates have changed."""
        channel = self._channels.get(self._at)
        if channel is None:
            channel = self._channels[self._at] = _Channel(self.endpoint, self._files())
        return channel

    def _files(self) -> tuple[bytes | None, ...]:
        access = self._access
        return tuple(_read(path) for path in (access.ca_file, access.cert_file, access.key_file))

    def _leave(self, at: int) -> None:
        """The endpoint `at` does not answer: take the next, unless somebody has done so."""
        if at != self._at:
            return
        if at in self._channels and self._files_changed(self._channels[at]):
            # Others may still use it: a channel that is closed cancels them.
            self._retired.append(self._channels.pop(at))
        self._at = (at + 1) % len(self._access.endpoints)

    def _files_changed(self, channel: _Channel) -> bool:
        try:
            return channel.files != self._files()
        except Refused:  # in the middle of being replaced
            return False

    def _failure(self, error: Any, at: int) -> EtcdError:
        failure = _translate(error, self._access.endpoints[at])
        if isinstance(failure, Uncertain):
            self._leave(at)
        return failure

    async def _signed_in(self) -> str:
        """The token that stands for user and password; they tend to be slow to check."""
        if not self._access.user:
            return ""
        async with self._signing_in:
            if not self._token:
                self._token = await self._authenticate()
            return self._token

    async def _authenticate(self) -> str:
        method, at = "Auth/Authenticate", self._at
        password = _password(self._access.password_file)
        request = AuthenticateRequest(name=self._access.user, password=password)
        stub = self._channel().grpc.unary_unary(
            f"/etcdserverpb.{method}",
            request_serializer=AuthenticateRequest.SerializeToString,
            response_deserializer=REPLIES[method].FromString,
        )
        try:
            reply = await stub(request, timeout=_CALL_SECONDS)
        except grpc.aio.AioRpcError as error:
            raise self._failure(error, at) from error
        return str(reply.token)

    def _signed_out(self, error: Any, token: str) -> bool:
        """Whether the token has run out; the next call draws another one."""
        if not token or not any(words in str(error.details()) for words in _SIGNED_OUT):
            return False
        if self._token == token:
            self._token = ""
        return True


def _metadata(token: str) -> tuple[tuple[str, str], ...]:
    return (("token", token),) if token else ()


def _password(path: Path | None) -> str:
    """:raises Refused: when its file cannot be read."""
    try:
        return decode(_read(path) or b"").rstrip("\r\n")
    except NotText as error:
        raise Refused(f"the file {path} for etcd cannot be read: {error}") from None


def _read(path: Path | None) -> bytes | None:
    """A small local file. :raises Refused: when it cannot be read."""
    if path is None:
        return None
    try:
        return path.read_bytes()
    except OSError as error:
        raise Refused(f"the file {path} for etcd cannot be read: {error.strerror}") from error


def _translate(error: Any, endpoint: str) -> EtcdError:
    """What a status says of the call's outcome. `details` alone tells some of them apart."""
    status, details = error.code(), str(error.details()).removeprefix("etcdserver: ")
    text = f"etcd at {endpoint}: {details}"
    if status is _Status.NOT_FOUND and "lease" in details:
        return LeaseLost(text)
    if status is _Status.OUT_OF_RANGE and "compacted" in details:
        return Compacted(text)
    if status is _Status.RESOURCE_EXHAUSTED and "space exceeded" in details:
        return Full(
            f"{text}: its database has reached --quota-backend-bytes. Compact its history, "
            "defragment each member, then disarm the alarm (etcdctl compact, defrag, alarm disarm)"
        )
    if status is _Status.INVALID_ARGUMENT and "too large" in details:
        return Refused(f"{text}: start it with --max-request-bytes of at least its default")
    if status in (
        _Status.PERMISSION_DENIED,
        _Status.UNAUTHENTICATED,
        _Status.INVALID_ARGUMENT,
        _Status.FAILED_PRECONDITION,  # a user is given where etcd has no authentication
        _Status.UNIMPLEMENTED,
    ):
        return Refused(text)
    return Uncertain(text)
