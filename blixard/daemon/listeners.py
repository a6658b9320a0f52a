"""Runs the daemon's listeners: HTTP and gRPC, each on a Unix socket and on TLS, and QUIC."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import structlog

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.config.settings import Settings
from blixard.daemon.host import facts as host
from blixard.daemon.https_contexts import HttpsContexts
from blixard.observability.metrics import Metrics
from blixard.security.operator_certificate import CertificateStatus
from blixard.security.pki import NodeCredentials
from blixard.services.access.sign_in import SignIn
from blixard.services.base.call import Dispatcher
from blixard.transport.admission import Admission
from blixard.transport.calls import Observer
from blixard.transport.grpc.server import GrpcServer
from blixard.transport.http.server import HttpServer
from blixard.transport.limits import Limits
from blixard.transport.peer_streams import ServeStream
from blixard.transport.proxies import TrustedProxies

if TYPE_CHECKING:
    from blixard.daemon.peers.quic import QuicListener
    from blixard.transport.paths.udp_port import SharedUdpPort

_log = structlog.get_logger(__name__)


class Listeners:
    """Opens and closes all listeners. `addresses` holds their bound addresses.

    The Unix sockets open first because they need no certificate. HTTP is always enabled;
    `transport.mode` selects the other listeners.
    """

    def __init__(self, settings: Settings, dispatcher: Dispatcher, metrics: Metrics) -> None:
        self._settings = settings
        self._dispatcher = dispatcher
        self._metrics = metrics
        http, grpc = settings.transport.http, settings.transport.grpc
        observer = self._observer = _make_observer(metrics, dispatcher)
        proxies = TrustedProxies(settings.transport.trusted_proxies)
        limits = Limits(max_request_bytes=http.max_body_size)
        self._http = HttpServer(dispatcher, observer=observer, limits=limits, proxies=proxies)
        limits = self._rpc_limits = Limits(max_request_bytes=grpc.max_message_size)
        self._grpc = GrpcServer(dispatcher, observer=observer, limits=limits, proxies=proxies)
        self._quic: QuicListener | None = None
        self._https_contexts: HttpsContexts | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self.addresses: dict[str, str] = {}

    async def open_local(self) -> None:
        """Listen on the Unix sockets.

        :raises BlixardError: FAILED_PRECONDITION with the path.
        """
        http, grpc = self._settings.transport.http, self._settings.transport.grpc
        group = self._socket_group()
        await self._http.listen_unix(http.unix_socket, group=group)
        self.addresses["http_unix"] = http.unix_socket
        if self._settings.transport.mode != "iroh":
            await self._grpc.listen_unix(grpc.unix_socket, group=group)
            self.addresses["grpc_unix"] = grpc.unix_socket

    async def open(
        self,
        credentials: NodeCredentials,
        admission: Admission,
        serve_stream: ServeStream,
        udp: SharedUdpPort | None = None,
    ) -> None:
        """Listen for other hosts.

        :param admission: authenticates the members that call over QUIC.
        :param serve_stream: handles the Raft streams of members that call over QUIC.
        :raises BlixardError: FAILED_PRECONDITION naming the address.
        """
        contexts = self._https_contexts = HttpsContexts(self._settings.tls, credentials)
        if self._settings.tls.certificate_file:
            await contexts.reload()
            work = contexts.reload_periodically()
            self._tasks.append(
                spawn(work, name="certificate reload", on_failure=_log_reload_failure)
            )
        name, port = _split_address(self._settings.transport.http.bind_address)
        port = await self._http.listen_tls(name, port, contexts.select)
        self.addresses["https"] = _format_address(name, port)
        if self._settings.transport.mode != "iroh":
            name, port = _split_address(self._settings.transport.grpc.bind_address)
            port = await self._grpc.listen_tls(
                name, port, certificate=credentials.chain_pem, key=credentials.key_pem
            )
            self.addresses["grpc"] = _format_address(name, port)
        if udp is not None and self._settings.transport.serves_quic:
            self._quic = self.new_quic_listener(admission, serve_stream)
            self.addresses["quic"] = self._quic.open(credentials, udp)

    def browser_certificate(self) -> CertificateStatus:
        """Return the status of the certificate in ``tls.certificate_file``."""
        contexts = self._https_contexts
        return contexts.browser_certificate() if contexts else CertificateStatus()

    def serve_sign_in(self, service: SignIn) -> None:
        """Start serving the calls with which browsers sign in."""
        self._http.serve_sign_in(service)

    def new_quic_listener(self, admission: Admission, serve_stream: ServeStream) -> QuicListener:
        """Return a QUIC listener for this node's API, which the caller opens and closes."""
        # Importing QUIC only when it is needed saves 10% of the startup time.
        from blixard.daemon.peers.quic import QuicListener  # noqa: PLC0415

        return QuicListener(
            self._settings,
            self._dispatcher,
            admission,
            serve_stream,
            observer=self._observer,
            limits=self._rpc_limits,
            on_refusal=lambda reason: self._metrics.peers_refused.labels(reason).inc(),
        )

    @property
    def address(self) -> str:
        """The address at which other hosts reach this node's API."""
        return self.addresses.get("grpc") or self.addresses["quic"]

    def update_credentials(self, credentials: NodeCredentials) -> None:
        """Present a new certificate on new connections. Open connections are not affected."""
        if self._https_contexts is not None:
            self._https_contexts.update_credentials(credentials)
        self._grpc.present(credentials.chain_pem, credentials.key_pem)
        if self._quic is not None:
            self._quic.update_credentials(credentials)

    def disconnect_member(self, member: int) -> None:
        """Close the QUIC connections of a member that was removed."""
        if self._quic is not None:
            self._quic.disconnect_member(member)

    def _socket_group(self) -> str | None:
        group = self._settings.node.group
        if host.group_exists(group):
            return group
        _log.warning(
            "socket group does not exist, so only the daemon's user can open the sockets",
            group=group,
            remedy=f"groupadd --system {group}, then restart blixardd",
        )
        return None

    async def close(self) -> None:
        """Stop accepting and let running calls finish for a few seconds."""
        await cancel_all(*self._tasks)
        listeners = (self._http, self._grpc, self._quic)
        await asyncio.gather(*(listener.close() for listener in listeners if listener is not None))


def _log_reload_failure(error: BaseException) -> None:
    _log.error("the certificate for browsers is no longer reloaded", exc_info=error)


def _split_address(address: str) -> tuple[str, int]:
    """Split a validated ``HOST:PORT`` or ``[IPV6]:PORT`` into host and port."""
    name, _, port = address.rpartition(":")
    return name.strip("[]"), int(port)


def _format_address(name: str, port: int) -> str:
    return f"[{name}]:{port}" if ":" in name else f"{name}:{port}"


def _make_observer(metrics: Metrics, dispatcher: Dispatcher) -> Observer:
    def observe(transport: str, key: str, code: str, seconds: float) -> None:
        service, _, method = key.partition("/")
        metrics.observe_request(
            transport=transport, service=service, method=method, code=code, seconds=seconds
        )
        dispatcher.observe(transport, key, code)

    return observe
