"""The transports under test. To cover another transport, add a function to TRANSPORTS."""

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
from blixard.transport.limits import Limits
from blixard.transport.strategy.endpoint import FallbackEndpoint
from blixard.transport.strategy.links import NodeLinks
from blixard.transport.strategy.rules import Rules
from tests.support.security.certificates import certificates
from tests.support.security.member_certificates import authority, member
from tests.support.transport.inproc import InprocTransport
from tests.support.transport.scripted_dispatcher import TOKEN, ScriptedDispatcher
from tests.transport.grpc.peer.harness import Net
from tests.transport.quic import harness

HOST = "127.0.0.1"
LOCAL = Principal(kind="local", name="test", role=Role.ADMIN)
TOKEN_PRINCIPAL = Principal(kind="token", name="tester", role=Role.OPERATOR)


@dataclass
class Environment:
    """The inputs for opening a transport. `folder` is short enough for a socket path."""

    folder: Path
    limits: Limits = field(default_factory=Limits)
    dispatcher: ScriptedDispatcher = field(default_factory=ScriptedDispatcher)
    observed: list[tuple[str, str, str]] = field(default_factory=list)

    def observe(self, transport: str, method_key: str, code: str, seconds: float) -> None:
        assert seconds >= 0
        self.observed.append((transport, method_key, code))

    def clear_records(self) -> None:
        """Clear the recorded calls and observations."""
        self.dispatcher.calls.clear()
        self.observed.clear()


@dataclass
class OpenTransport:
    """A running transport. Optional fields are None if the transport lacks the feature."""

    endpoint: Endpoint
    principal: Principal
    with_token: Callable[[str], Endpoint] | None = None
    absent: Endpoint | None = None
    close_server: Callable[[float], Awaitable[None]] | None = None
    copies_requests: bool = True


@asynccontextmanager
async def _inproc(env: Environment) -> AsyncIterator[OpenTransport]:
    endpoint = InprocTransport(env.dispatcher, LOCAL, observer=env.observe)
    yield OpenTransport(endpoint, LOCAL, copies_requests=False)


@asynccontextmanager
async def _http_unix(env: Environment) -> AsyncIterator[OpenTransport]:
    server = HttpServer(env.dispatcher, observer=env.observe, limits=env.limits)
    await server.listen_unix(env.folder / "api.sock")
    try:
        yield OpenTransport(
            HttpClient.unix(env.folder / "api.sock"),
            env.dispatcher.unix_principal(os.getuid()),
            absent=HttpClient.unix(env.folder / "absent.sock"),
            close_server=server.close,
        )
    finally:
        await server.close(0.5)


@asynccontextmanager
async def _http_tls(env: Environment) -> AsyncIterator[OpenTransport]:
    server = HttpServer(env.dispatcher, observer=env.observe, limits=env.limits)
    port = await server.listen_tls(HOST, 0, certificates().server_context())

    def client(token: str, at: int = port) -> Endpoint:
        return HttpClient.tls(HOST, at, token=token, ca=certificates().client_context())

    try:
        # Port 1 (tcpmux) is privileged and unused.
        yield OpenTransport(
            client(TOKEN),
            TOKEN_PRINCIPAL,
            with_token=client,
            absent=client(TOKEN, 1),
            close_server=server.close,
        )
    finally:
        await server.close(0.5)


@asynccontextmanager
async def _grpc_unix(env: Environment) -> AsyncIterator[OpenTransport]:
    server = GrpcServer(env.dispatcher, observer=env.observe, limits=env.limits)
    await server.listen_unix(env.folder / "grpc.sock")
    try:
        yield OpenTransport(
            GrpcClient.unix(env.folder / "grpc.sock"),
            env.dispatcher.unix_principal(None),
            absent=GrpcClient.unix(env.folder / "absent.sock"),
            close_server=server.close,
        )
    finally:
        await server.close(0.5)


@asynccontextmanager
async def _grpc_tls(env: Environment) -> AsyncIterator[OpenTransport]:
    server = GrpcServer(env.dispatcher, observer=env.observe, limits=env.limits)
    port = await server.listen_tls(
        HOST, 0, certificate=certificates().server, key=certificates().key
    )

    def client(token: str, at: int = port) -> Endpoint:
        return GrpcClient.tls(HOST, at, token=token, ca=certificates().ca)

    try:
        yield OpenTransport(
            client(TOKEN),
            TOKEN_PRINCIPAL,
            with_token=client,
            absent=client(TOKEN, 1),
            close_server=server.close,
        )
    finally:
        await server.close(0.5)


@asynccontextmanager
async def _quic(
    env: Environment, credentials: NodeCredentials, *, token: str
) -> AsyncIterator[OpenTransport]:
    """Open QUIC with a client that presents `credentials`, and `token` unless it is empty."""
    async with (
        harness.calling(credentials) as engine,
        harness.serving(env.dispatcher, observer=env.observe, limits=env.limits) as node,
    ):

        def client(token: str) -> Endpoint:
            return harness.client(engine, node.port, token=token)

        yield OpenTransport(
            client(token),
            TOKEN_PRINCIPAL if token else from_member("n2"),
            with_token=client if token else None,
            absent=harness.client(engine, 1, token=token),
            close_server=node.close,
        )


def _quic_member(env: Environment) -> AbstractAsyncContextManager[OpenTransport]:
    return _quic(env, authority().issue(member(2)), token="")


def _quic_token(env: Environment) -> AbstractAsyncContextManager[OpenTransport]:
    return _quic(env, authority().issue_client("ansible"), token=TOKEN)


class _ForwardingDispatcher(ScriptedDispatcher):
    """A dispatcher that forwards every call to node 2."""

    def __init__(self, peers: Peers) -> None:
        super().__init__()
        self._peers = peers

    async def unary(self, call: Call) -> Value:
        return await self._peers.unary(2, call)

    def stream(self, call: Call) -> AsyncIterator[Value]:
        return self._peers.stream(2, call)


@asynccontextmanager
async def _forwarded(env: Environment) -> AsyncIterator[OpenTransport]:
    """Receive calls on one node over HTTP, and execute them on another node."""
    net = Net()
    async with net.node(1) as entry, net.node(2) as remote:
        remote.wire.serve(env.dispatcher)
        dispatcher = _ForwardingDispatcher(entry.wire.forwarder)
        server = HttpServer(dispatcher, observer=env.observe, limits=env.limits)
        await server.listen_unix(env.folder / "api.sock")
        try:
            yield OpenTransport(
                HttpClient.unix(env.folder / "api.sock"),
                dispatcher.unix_principal(os.getuid()),
                close_server=server.close,
            )
        finally:
            await server.close(0.5)


def _fallback_endpoint(first: Endpoint, second: Endpoint) -> Endpoint:
    """Prefer gRPC over `second`. Probes use another dispatcher, so the tests do not see them."""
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
async def _fallback(env: Environment) -> AsyncIterator[OpenTransport]:
    async with _grpc_unix(env) as first, _http_unix(env) as second:
        assert first.absent is not None
        assert second.absent is not None
        closes = [each.close_server for each in (first, second) if each.close_server is not None]

        async def close(grace_seconds: float) -> None:
            await asyncio.gather(*(each(grace_seconds) for each in closes))

        yield OpenTransport(
            _fallback_endpoint(first.endpoint, second.endpoint),
            first.principal,
            absent=_fallback_endpoint(first.absent, second.absent),
            close_server=close,
        )


TRANSPORTS: dict[str, Callable[[Environment], AbstractAsyncContextManager[OpenTransport]]] = {
    "inproc": _inproc,
    "http-unix": _http_unix,
    "https-token": _http_tls,
    "grpc-unix": _grpc_unix,
    "grpc-tls-token": _grpc_tls,
    "quic-member": _quic_member,
    "quic-token": _quic_token,
    "forwarded": _forwarded,
    "fallback": _fallback,
}
