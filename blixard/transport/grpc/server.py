"""The gRPC API server: listeners, authentication, and the health and reflection services."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

import grpc
from grpc_health.v1 import health

from blixard.model.errors import BlixardError
from blixard.schema.descriptors import PACKAGE
from blixard.schema.methods import METHODS
from blixard.services.base.call import Dispatcher
from blixard.transport.calls import Observer, Origin, authenticate, check_has_role, null_observer
from blixard.transport.grpc.api_limits import CALLS_MAX, server_options
from blixard.transport.grpc.certificate import ServerCertificate
from blixard.transport.grpc.errors import status_of
from blixard.transport.grpc.handlers import Identify, MethodHandlers
from blixard.transport.grpc.health import Health
from blixard.transport.grpc.reflection import add_reflection
from blixard.transport.grpc.serving import RunningCalls, bind_port
from blixard.transport.limits import Limits
from blixard.transport.proxies import FORWARDED_FOR, TrustedProxies
from blixard.transport.unix_socket import PublishedSocket

_SERVICES = frozenset(f"{PACKAGE}.{method.service}" for method in METHODS)


class GrpcServer:
    """Serves a dispatcher over any number of Unix sockets and TLS addresses."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        *,
        observer: Observer = null_observer,
        limits: Limits | None = None,
        proxies: TrustedProxies | None = None,
    ) -> None:
        self._proxies = proxies
        self._dispatcher = dispatcher
        self._observer = observer
        self._limits = limits or Limits()
        self._servers: list[Any] = []
        self._calls = RunningCalls()
        self._certificate = ServerCertificate()
        self._health_services: list[Health] = []
        self._published: list[PublishedSocket] = []

    async def listen_unix(self, path: str | Path, *, group: str | None = None) -> None:
        """Listen on `path`. The socket gets mode 0660 and `group` before anyone can connect.

        :raises BlixardError: if the socket cannot be created, for example because another daemon is
            listening on `path`. See `PublishedSocket.claim`.
        """
        published = PublishedSocket(path, group=group)
        await asyncio.to_thread(published.claim)
        address = f"unix:{quote(str(published.staging))}"
        server = self._new_server(self._unix_origin)
        try:
            bind_port(path, lambda: server.add_insecure_port(address))
            await server.start()
            await asyncio.to_thread(published.publish)
        except BaseException:
            await server.stop(None)
            published.release()
            raise
        self._servers.append(server)
        self._published.append(published)

    async def listen_tls(self, host: str, port: int, *, certificate: bytes, key: bytes) -> int:
        """Listen for TLS callers with a token. Return the port (kernel-chosen if `port` is 0).

        :param certificate: the PEM chain, leaf first.
        :param key: the private key in PEM.
        :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
        """
        self.present(certificate, key)
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        server = self._new_server(self._origin, _TokenGate(self._dispatcher))
        credentials = self._certificate.credentials()
        bound_port = bind_port(address, lambda: server.add_secure_port(address, credentials))
        await server.start()
        self._servers.append(server)
        return bound_port

    def present(self, certificate: bytes, key: bytes) -> None:
        """Present this certificate on future connections. PEM, as for `listen_tls`."""
        self._certificate.replace(key, certificate)

    async def close(self, grace_seconds: float = 5.0) -> None:
        """Stop accepting, let calls finish for `grace_seconds`, cancel the rest."""
        for service in self._health_services:
            service.close()
        await asyncio.gather(*(server.stop(grace_seconds) for server in self._servers))
        await self._calls.wait()
        for published in self._published:
            await asyncio.to_thread(published.release)
        self._servers, self._health_services, self._published = [], [], []

    def _unix_origin(self, context: Any) -> Origin:
        authorization = dict(context.invocation_metadata()).get("authorization")
        if authorization is None:
            return Origin(self._dispatcher.unix_principal(None))
        return Origin(authenticate(self._dispatcher, authorization))

    def _origin(self, context: Any) -> Origin:
        metadata, address = context.invocation_metadata(), _host_of(context.peer())
        principal = authenticate(self._dispatcher, dict(metadata).get("authorization"))
        if self._proxies:
            forwarded = (value for name, value in metadata if name == FORWARDED_FOR)
            address = self._proxies.caller_address(address, forwarded)
        return Origin(principal, address=address)

    def _new_server(self, identify: Identify, *first: grpc.GenericRpcHandler) -> Any:
        server = grpc.aio.server(
            options=server_options(self._limits), maximum_concurrent_rpcs=CALLS_MAX
        )
        methods = MethodHandlers(
            self._dispatcher, identify, observer=self._observer, limits=self._limits, keepalive=True
        )
        status = Health(self._dispatcher, _SERVICES)
        self._health_services.append(status)
        server.add_generic_rpc_handlers((self._calls, *first, methods, status.generic_handler()))
        add_reflection(server, (*_SERVICES, health.SERVICE_NAME))
        return server


def _host_of(peer: str) -> str:
    """Return the IP address in grpc's ``ipv4:10.0.0.1:4000`` or ``ipv6:%5B::1%5D:4000``."""
    return unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")


class _TokenGate(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """Requires a token for health and reflection. API methods authenticate on their own."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher

    def service(self, details: Any) -> Any:
        """Return a handler that rejects an unauthorized call, or None to pass the call on."""
        if details.method.startswith(f"/{PACKAGE}."):
            return None
        authorization = dict(details.invocation_metadata).get("authorization")
        rate_limited = not details.method.startswith(f"/{health.SERVICE_NAME}/")
        try:
            check_has_role(authenticate(self._dispatcher, authorization, rate_limited=rate_limited))
        except BlixardError as error:
            return _rejecting_handler(error)
        return None


def _rejecting_handler(error: BlixardError) -> Any:
    async def refuse(frames: Any, context: Any) -> None:
        status, text, trailing = status_of(error)
        await context.abort(status, text, trailing)

    return grpc.stream_stream_rpc_method_handler(refuse)
