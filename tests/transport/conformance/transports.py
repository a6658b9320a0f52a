"""The wires under test: one row each. A further wire is one more function in WIRES."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.transport import TransportKind, TransportMode
from blixard.observability.metrics import Metrics
from blixard.security.identity import from_member
from blixard.security.pki import NodeCredentials
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from blixard.services.routing import Peers
from blixard.transport.endpoint import Endpoint
from blixard.transport.grpc import GrpcClient, GrpcServer
from blixard.transport.http.client import HttpClient
from blixard.transport.http.server import HttpServer
from blixard.transport.inproc import InprocTransport
from blixard.transport.limits import Limits
from blixard.transport.strategy.endpoint import FallbackEndpoint
from blixard.transport.strategy.links import NodeLinks
from blixard.transport.strategy.rules import Rules
from tests.support.security.certificates import certificates
from tests.support.security.member_certificates import authority, member
from tests.support.transport.scripted_dispatcher import TOKEN, ScriptedDispatcher
from tests.transport.grpc.peer.harness import Net
from tests.transport.quic import harness

HOST = "127.0.0.1"
LOCAL = Principal(kind="local", name="test", role=Role.ADMIN)
BY_TOKEN = Principal(kind="token", name="tester", role=Role.OPERATOR)


@dataclass
class Setting:
    """What a wire is opened with. `folder` is short enough for a socket path."""

    folder: Path
    limits: Limits = field(default_factory=Limits)
    dispatcher: ScriptedDispatcher = field(default_factory=ScriptedDispatcher)
    observed: list[tuple[str, str, str]] = field(default_factory=list)

    def observe(self, wire: str, method_key: str, code: str, seconds: float) -> None:
        assert seconds >= 0
        self.observed.append((wire, method_key, code))

    def forget(self) -> None:
        """What was called and observed so far."""
        self.dispatcher.calls.clear()
        self.observed.clear()


@dataclass
class Opened:
    """A wire in service. `with_token` and `absent` are None where there is no such thing."""

    endpoint: Endpoint
    principal: Principal
    with_token: Callable[[str], Endpoint] | None = None
    absent: Endpoint | None = None
    close_server: Callable[[float], Awaitable[None]] | None = None
    copies_requests: bool = True


@asynccontextmanager
async def _inproc(setting: Setting) -> AsyncIterator[Opened]:
    endpoint = InprocTransport(setting.dispatcher, LOCAL, observer=setting.observe)
    yield Opened(endpoint, LOCAL, copies_requests=False)


@asynccontextmanager
async def _http_unix(setting: Setting) -> AsyncIterator[Opened]:
    server = HttpServer(setting.dispatcher, observer=setting.observe, limits=setting.limits)
    await server.listen_unix(setting.folder / "api.sock")
    try:
        yield Opened(
            HttpClient.unix(setting.folder / "api.sock"),
            setting.dispatcher.unix_principal(os.getuid()),
            absent=HttpClient.unix(setting.folder / "absent.sock"),
            close_server=server.close,
        )
    finally:
        await server.close(0.5)


@asynccontextmanager
async def _http_tls(setting: Setting) -> AsyncIterator[Opened]:
    server = HttpServer(setting.dispatcher, observer=setting.observe, limits=setting.limits)
    port = await server.listen_tls(HOST, 0, certificates().server_context())

    def client(token: str, at: int = port) -> Endpoint:
        return HttpClient.tls(HOST, at, token=token, ca=certificates().client_context())

    try:
        # Port 1 (tcpmux) is privileged and unused.
        yield Opened(
            client(TOKEN),
            BY_TOKEN,
            with_token=client,
            absent=client(TOKEN, 1),
            close_server=server.close,
        )
    finally:
        await server.close(0.5)


@asynccontextmanager
async def _grpc_unix(setting: Setting) -> AsyncIterator[Opened]:
    server = GrpcServer(setting.dispatcher, observer=setting.observe, limits=setting.limits)
    await server.listen_unix(setting.folder / "grpc.sock")
    try:
        yield Opened(
            GrpcClient.unix(setting.folder / "grpc.sock"),
            setting.dispatcher.unix_principal(None),
            absent=GrpcClient.unix(setting.folder / "absent.sock"),
            close_server=server.close,
        )
    finally:
        await server.close(0.5)


@asynccontextmanager
async def _grpc_tls(setting: Setting) -> AsyncIterator[Opened]:
    server = GrpcServer(setting.dispatcher, observer=setting.observe, limits=setting.limits)
    port = await server.listen_tls(
        HOST, 0, certificate=certificates().server, key=certificates().key
    )

    def client(token: str, at: int = port) -> Endpoint:
        return GrpcClient.tls(HOST, at, token=token, ca=certificates().ca)

    try:
        yield Opened(
            client(TOKEN),
            BY_TOKEN,
            with_token=client,
            absent=client(TOKEN, 1),
            close_server=server.close,
        )
    finally:
        await server.close(0.5)


@asynccontextmanager
async def _quic(
    setting: Setting, credentials: NodeCredentials, *, token: str
) -> AsyncIterator[Opened]:
    """Called by whoever has these credentials, and the token if there is one."""
    async with (
        harness.calling(credentials) as engine,
        harness.serving(
            setting.dispatcher, observer=setting.observe, limits=setting.limits
        ) as node,
    ):

        def client(token: str) -> Endpoint:
            return harness.client(engine, node.port, token=token)

        yield Opened(
            client(token),
            BY_TOKEN if token else from_member("n2"),
            with_token=client if token else None,
            absent=harness.client(engine, 1, token=token),
            close_server=node.close,
        )


def _quic_member(setting: Setting) -> AbstractAsyncContextManager[Opened]:
    return _quic(setting, authority().issue(member(2)), token="")


def _quic_token(setting: Setting) -> AbstractAsyncContextManager[Opened]:
    return _quic(setting, authority().issue_client("ansible"), token=TOKEN)


class _SentOn(ScriptedDispatcher):
    """Has member 2 carry out each call."""

    def __init__(self, peers: Peers) -> None:
        super().__init__()
        self._peers = peers

    async def unary(self, call: Call) -> Value:
        return await self._peers.unary(2, call)

    def stream(self, call: Call) -> AsyncIterator[Value]:
        return self._peers.stream(2, call)


@asynccontextmanager
async def _forwarded(setting: Setting) -> AsyncIterator[Opened]:
    """Asked of one member over HTTP, and carried out by another one."""
    net = Net()
    async with net.node(1) as asked, net.node(2) as there:
        there.wire.serve(setting.dispatcher)
        dispatcher = _SentOn(asked.wire.forwarder)
        server = HttpServer(dispatcher, observer=setting.observe, limits=setting.limits)
        await server.listen_unix(setting.folder / "api.sock")
        try:
            yield Opened(
                HttpClient.unix(setting.folder / "api.sock"),
                dispatcher.unix_principal(os.getuid()),
                close_server=server.close,
            )
        finally:
            await server.close(0.5)


def _choosing(first: Endpoint, second: Endpoint) -> Endpoint:
    """gRPC before another one. Probes go elsewhere, so that the tests see their own calls alone."""
    probed = InprocTransport(ScriptedDispatcher(), LOCAL)
    links = NodeLinks(
        "there",
        Rules(mode=TransportMode.DUAL),
        {kind: lambda: probed for kind in TransportKind},
        metrics=Metrics(version="1", node="here").transports,
    )
    by_kind = {TransportKind.GRPC: first, TransportKind.IROH: second}
    return FallbackEndpoint(links, by_kind.__getitem__)


@asynccontextmanager
async def _chosen(setting: Setting) -> AsyncIterator[Opened]:
    async with _grpc_unix(setting) as first, _http_unix(setting) as second:
        assert first.absent is not None
        assert second.absent is not None
        closes = [one.close_server for one in (first, second) if one.close_server is not None]

        async def close(grace_seconds: float) -> None:
            await asyncio.gather(*(one(grace_seconds) for one in closes))

        yield Opened(
            _choosing(first.endpoint, second.endpoint),
            first.principal,
            absent=_choosing(first.absent, second.absent),
            close_server=close,
        )


WIRES: dict[str, Callable[[Setting], AbstractAsyncContextManager[Opened]]] = {
    "inproc": _inproc,
    "http-unix": _http_unix,
    "https-token": _http_tls,
    "grpc-unix": _grpc_unix,
    "grpc-tls-token": _grpc_tls,
    "quic-member": _quic_member,
    "quic-token": _quic_token,
    "forwarded": _forwarded,
    "chosen": _chosen,
}
