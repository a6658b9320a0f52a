"""The gRPC API server: listeners, authentication, and the health and reflection services."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path
from typing import Any

import grpc
from grpc_health.v1 import health, health_pb2_grpc

from blixard.model.errors import BlixardError
from blixard.schema.descriptors import PACKAGE
from blixard.schema.methods import METHODS
from blixard.security.tls import load_pems
from blixard.services.base.call import Dispatcher
from blixard.transport.calls import Observer, Origin, authenticate, check_has_role, null_observer
from blixard.transport.grpc.errors import status_of
from blixard.transport.grpc.handlers import Identify, MethodHandlers
from blixard.transport.grpc.health import Health
from blixard.transport.grpc.listener import Listener
from blixard.transport.grpc.reflection import add_reflection
from blixard.transport.limits import Limits
from blixard.transport.listening import tcp_listener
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
        self._listeners: list[Listener] = []
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.minimum_version = ssl.TLSVersion.TLSv1_3
        self._context.set_alpn_protocols(["h2"])
        self._health_services: list[Health] = []
        self._published: list[PublishedSocket] = []

    async def listen_unix(self, path: str | Path, *, group: str | None = None) -> None:
        """Listen on `path`. The socket gets mode 0660 and `group` before anyone can connect.

        :raises BlixardError: if the socket cannot be created, for example because another daemon is
            listening on `path`. See `PublishedSocket.claim`.
        """
        published = PublishedSocket(path, group=group)
        sock = await published.listen()
        self._new_listener(lambda _: Origin(self._dispatcher.unix_principal(None))).listen(sock)
        self._published.append(published)

    async def listen_tls(self, host: str, port: int, *, certificate: bytes, key: bytes) -> int:
        """Listen for TLS callers with a token. Return the port (kernel-chosen if `port` is 0).

        :param certificate: the PEM chain, leaf first.
        :param key: the private key in PEM.
        :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
        """
        self.present(certificate, key)
        sock = await asyncio.to_thread(tcp_listener, host, port)
        bound_port: int = sock.getsockname()[1]
        self._new_listener(self._origin, _TokenGate(self._dispatcher)).listen(sock, self._context)
        return bound_port

    def present(self, certificate: bytes, key: bytes) -> None:
        """Present this certificate on future connections. PEM, as for `listen_tls`."""
        load_pems(self._context, certificate, key)

    async def close(self, grace_seconds: float = 5.0) -> None:
        """Stop accepting, let calls finish for `grace_seconds`, cancel the rest."""
        for service in self._health_services:
            service.close()
        await asyncio.gather(*(listener.close(grace_seconds) for listener in self._listeners))
        for published in self._published:
            await asyncio.to_thread(published.release)
        self._listeners, self._health_services, self._published = [], [], []

    def _origin(self, context: Any) -> Origin:
        metadata, address = context.invocation_metadata(), context.host
        principal = authenticate(self._dispatcher, dict(metadata).get("authorization"))
        if self._proxies:
            forwarded = (value for name, value in metadata if name == FORWARDED_FOR)
            address = self._proxies.caller_address(address, forwarded)
        return Origin(principal, address=address)

    def _new_listener(self, identify: Identify, *first: grpc.GenericRpcHandler) -> Listener:
        listener = Listener(self._limits)
        self._listeners.append(listener)
        methods = MethodHandlers(
            self._dispatcher, identify, observer=self._observer, limits=self._limits, keepalive=True
        )
        listener.add_generic_rpc_handlers((*first, methods))
        status = Health(self._dispatcher, _SERVICES)
        self._health_services.append(status)
        health_pb2_grpc.add_HealthServicer_to_server(status, listener)
        add_reflection(listener, (*_SERVICES, health.SERVICE_NAME))
        return listener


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
