"""Builds the daemon from its settings: a node, its certificates, its listeners."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.config.forms import is_unspecified, parse_bind_address
from blixard.config.settings import Settings
from blixard.daemon.cluster.engines import Settled
from blixard.daemon.cluster_switch import Mover
from blixard.daemon.host import facts as host
from blixard.daemon.host.directories import prepare
from blixard.daemon.host.hypervisor import make_backend
from blixard.daemon.joining.first import enter_first
from blixard.daemon.listeners import Listeners, require_programs
from blixard.daemon.node import STOPPING, Node
from blixard.daemon.peers.certificate import renewed
from blixard.daemon.peers.certificate_renewal import Renewal
from blixard.daemon.peers.connections import MemberListener, Switch
from blixard.hypervisor.contract.backend import Backend
from blixard.model.errors import BlixardError, Code
from blixard.security.pki import NodeCredentials, ensure, server_ssl_context
from blixard.services.backup.restore_files import keep_tidy
from blixard.services.pipeline import Pipeline
from blixard.services.startup_gate import Front

_log = structlog.get_logger(__name__)

HYPERVISOR_RETRY_SECONDS = 2.0


class Daemon:
    """A running node. `start` returns when the node serves; `stop` leaves the guests running.

    `listening` is set once calls get a response, even if that only reports what startup waits for.
    """

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._data = Path(settings.node.data_dir)
        network = Switch()
        self.mover = Mover(settings)
        moves = Settled() if settings.consensus.engine == "etcd" else self.mover
        self._node = self.mover.node = Node(settings, moves=moves, network=network)
        self._members = MemberListener(settings, self._node, network)
        self._node.ask = self._members.ask
        self._node.locate = self._members.locate
        self._members.on_move.append(self._moved)
        self._front = Front(
            reason=lambda: self._node.reason,
            stranded=self._stranded,
            moves=moves,
            user_name=host.user_name,
        )
        self._listeners = Listeners(
            settings,
            self._front,
            self._node.metrics,
            self._members.admission,
            lambda: self._members.answer,
        )
        self.listening = asyncio.Event()
        self._credentials_shown: NodeCredentials | None = None
        self._pipeline: Pipeline | None = None
        self._renewal: Renewal | None = None
        self._tidying: asyncio.Task[None] | None = None
        self._role: asyncio.Task[None] | None = None
        self._announcement: asyncio.Task[None] | None = None

    @property
    def addresses(self) -> dict[str, str]:
        """The listen addresses, keyed ``http_unix``, ``https``, ``grpc_unix``, ``grpc``, ``quic``.

        Listeners that `transport.mode` disables are omitted.
        """
        return self._listeners.addresses

    @property
    def waits_for(self) -> str:
        """The reason why the node does not serve yet, or ''."""
        return self._node.reason

    async def start(self) -> None:
        """Listen, recover the state, connect to the hypervisor, register the node, and serve.

        :raises BlixardError: with a message for the operator.
        """
        require_programs()
        await in_thread(partial(prepare, self.settings))
        await self._listeners.open_local()
        self.listening.set()
        await enter_first(self.settings, self._node.wait_for)
        await self._node.recover(self._connect)
        credentials = self._credentials_shown
        assert credentials is not None, "recover() connects"
        self._renewal = Renewal(
            credentials,
            self._credentials,
            self._adopt,
            ask=self._ask_voter,
            votes=self._members.votes,
            now_ms=self._node.clocks.now_ms,
            on_failure=self._node.on_failure,
        )
        self._pipeline = await self._node.pipeline(
            credentials.ca_fingerprint, self._renewal, self._members.transports
        )
        self._front.serve(self._members.route(self._pipeline))
        self._renewal.start()
        self._node.take_part(self._members.address)
        backend = await self._open_backend()
        address = self._listeners.address
        await self._node.run(backend, address, member_address=self._members.address)
        work = keep_tidy(self._pipeline.core)
        self._tidying = spawn(work, name="leftovers of restores", on_failure=self._node.on_failure)
        if self.settings.consensus.engine != "etcd":  # with etcd, all roles read the same log
            work = self.mover.follow_role()
            self._role = spawn(work, name="role", on_failure=self._node.on_failure)
        if self.settings.transport.http.announce:
            from blixard.daemon.host.mdns import announce, failed  # noqa: PLC0415 - rarely used

            work = announce(self._node.identity, self._listeners.addresses["https"])
            self._announcement = spawn(work, name="announcement", on_failure=failed)
        _log.info("ready", node=self.settings.node.name, **self.addresses)

    async def stop(self) -> None:
        """Stop serving and finish work in progress. Guests keep running."""
        self._node.reason = STOPPING
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._members.close)
            stack.push_async_callback(self._node.close)
            if self._tidying is not None:
                self._tidying.cancel()
            if self._role is not None:
                self._role.cancel()
            stack.push_async_callback(self._listeners.close)
            if self._renewal is not None:
                stack.push_async_callback(self._renewal.close)
            if self._pipeline is not None:
                self._pipeline.stopping.stop()
            if self._announcement is not None:
                self._announcement.cancel()
                await asyncio.wait([self._announcement])
        _log.info("stopped", node=self.settings.node.name)

    def _moved(self, address: str) -> None:
        """Update the members table and the certificate with this host's new address."""
        self._node.moved(address)
        if self._renewal is not None:
            self._renewal.look()

    async def _connect(self) -> None:
        """Open the network listeners, peers first. Early callers learn what startup waits for."""
        credentials = await in_thread(self._credentials)
        await self._members.open(credentials)
        self._members.on_removal.append(self._listeners.forget)
        await self._listeners.open(credentials, server_ssl_context(credentials))
        self._credentials_shown = credentials

    def _stranded(self) -> bool:
        """Return whether a cluster has admitted this node but has not yet sent its state."""
        return self._credentials_shown is not None and not self._node.state.cluster_id

    def _adopt(self, credentials: NodeCredentials) -> None:
        """Present a new certificate to clients and peers."""
        self._listeners.adopt(credentials)
        self._members.adopt(credentials)

    def _names(self) -> tuple[str, ...]:
        """Return the names by which members and clients reach this node, without duplicates."""
        cluster = self.settings.cluster
        addresses = filter(None, (cluster.advertise_address, cluster.bind_address))
        own = (parse_bind_address(address)[0] for address in addresses)
        configured = (
            *(name for name in own if not is_unspecified(name)),
            *self.settings.tls.extra_names,
        )
        return tuple(dict.fromkeys((*host.names(), *configured)))

    async def _ask_voter(self) -> NodeCredentials:
        """Request a certificate from a voter, because this node cannot issue it."""
        return await renewed(
            self._data / "pki",
            identity=self._node.identity,
            names=self._names(),
            ask=self._members.renew,
        )

    def _credentials(self, *, anew: bool = False) -> NodeCredentials:
        credentials = ensure(
            self._data / "pki",
            identity=self._node.identity,
            names=self._names(),
            now=datetime.fromtimestamp(self._node.clocks.now_ms() / 1000, UTC),
            anew=anew,
        )
        if credentials.issued:
            _log.info("issued the node's certificate", reason=credentials.issued)
        _publish(self._data, credentials.ca_cert_pem)
        return credentials

    async def _open_backend(self) -> Backend:
        """Open the backend. If the hypervisor is not up yet, wait and report that in /ready."""
        self._node.reason = "looking for an accelerator"
        owner = f"{self._node.state.cluster_id}.{self.settings.node.name}"
        backend = await make_backend(
            self.settings, owner=owner, clock_trusted=lambda: self._node.clocks.trusted
        )
        while True:
            try:
                await backend.open()
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE:
                    raise
                if self._node.reason != str(error):
                    _log.warning("the hypervisor is not there yet", error=str(error))
                self._node.reason = str(error)
                await asyncio.sleep(HYPERVISOR_RETRY_SECONDS)
            else:
                return backend


def _publish(data: Path, ca_cert_pem: bytes) -> None:
    """Write the CA certificate to a world-readable file, from which clients copy it.

    :raises BlixardError: UNAVAILABLE if the file cannot be written.
    """
    public, staging = data / "ca.pem", data / ".ca.pem.new"
    try:
        if public.exists() and public.read_bytes() == ca_cert_pem:
            return
        staging.write_bytes(ca_cert_pem)
        staging.chmod(0o644)
        staging.replace(public)
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"cannot write the CA's certificate to {public}: {error}"
        ) from error
