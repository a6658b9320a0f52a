"""Builds the daemon from its settings: a node, its certificates, its listeners."""

from __future__ import annotations

import asyncio
import os
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.stalls import StallDetector
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import spawn
from blixard.config.formats import is_unspecified, parse_bind_address
from blixard.config.settings import Settings
from blixard.daemon.cluster.engines import EtcdClusterSwitch
from blixard.daemon.cluster.node_name import record_node_name
from blixard.daemon.cluster.witness import joined_as_witness, runs_as_witness, witness_description
from blixard.daemon.cluster_switch import ClusterSwitcher
from blixard.daemon.host import facts as host
from blixard.daemon.host.directories import create_directories
from blixard.daemon.host.hypervisor import make_backend
from blixard.daemon.host.programs import require_programs
from blixard.daemon.host_shutdown import HostShutdown, read_plan
from blixard.daemon.joining.staging import initial_members
from blixard.daemon.joining.startup import join_at_startup
from blixard.daemon.listeners import Listeners
from blixard.daemon.node import STOPPING, Node
from blixard.daemon.pause_request import pause_if_requested
from blixard.daemon.peers.certificate import renew_via_voter
from blixard.daemon.peers.certificate_renewal import CertificateRenewer
from blixard.daemon.peers.connections import DeferredNetwork, PeerConnections
from blixard.daemon.runtime import NodeRuntime, cancel_tasks, open_secrets
from blixard.daemon.telemetry.stalls import detect_stalls
from blixard.daemon.web_ui import make_sign_in, ui_urls
from blixard.hypervisor.contract.backend import Backend
from blixard.model.errors import BlixardError, Code
from blixard.reconcile.ha.lease_loop import LeaseLoop
from blixard.security.peer_id import ensure_peer_key
from blixard.security.pki import NodeCredentials, ensure
from blixard.security.secretbox import SecretBox
from blixard.services.staging.restore_staging import remove_leftovers_periodically
from blixard.services.startup_gate import StartupGate
from blixard.services.validation.version_gate import joint_upgrade_reason

_log = structlog.get_logger(__name__)

HYPERVISOR_RETRY_SECONDS = 2.0


class Daemon:
    """A running node. `start` returns when the node serves; `stop` leaves the guests running.

    The `listening` event is set once the Unix sockets are open. Until the node serves, most calls
    get an error that says what startup is waiting for. `runtime` is None until the node has the
    cluster state.
    """

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._data_dir = Path(settings.node.data_dir)
        self._network = DeferredNetwork()
        self._node = Node(settings, self._network)
        self.cluster_switch = ClusterSwitcher(self._node)
        self._cluster_switch_port = (
            EtcdClusterSwitch() if settings.consensus.engine == "etcd" else self.cluster_switch
        )
        self._startup_gate = StartupGate(
            reason=lambda: self._node.not_ready_reason,
            is_awaiting_state=lambda: self._connected and not self._node.state.cluster_id,
            cluster_switch=self._cluster_switch_port,
            user_name=host.user_name,
        )
        self._listeners = Listeners(settings, self._startup_gate, self._node.metrics)
        self.listening = asyncio.Event()
        self.runtime: NodeRuntime | None = None
        self._connected = False
        # Components do not stop in the reverse order of their start: see `stop`.
        self._stop_first, self._stop_last = AsyncExitStack(), AsyncExitStack()

    @property
    def addresses(self) -> dict[str, str]:
        """The listen addresses, keyed ``http_unix``, ``https``, ``grpc_unix``, ``grpc``, ``quic``.

        Listeners that `transport.mode` disables are omitted.
        """
        return self._listeners.addresses

    @property
    def not_ready_reason(self) -> str:
        """The reason why the node does not serve yet, or ''."""
        return self._node.not_ready_reason

    async def start(self) -> None:
        """Listen, recover the state, connect to the hypervisor, register the node, and serve.

        :raises BlixardError: with a message for the operator.
        """
        node = self._node
        if not self.settings.node.witness:
            require_programs()
        await in_thread(partial(create_directories, self.settings))
        await self._listeners.open_local()
        self.listening.set()
        await join_at_startup(self.settings, node.report_waiting)
        await node.open()
        await self._record_name()
        credentials = await in_thread(self._load_credentials)
        peers = await self._open_network_listeners(credentials)
        await node.wait_for_state()
        await self._record_name()  # a node without a local log has had no state until now
        await pause_if_requested(node, self._stop_first)
        is_witness = await in_thread(self._runs_as_witness)
        runtime = await self._serve(peers, credentials, is_witness=is_witness)
        if not is_witness:
            lease_loop = runtime.start_lease_loop()
            # Release the lease first, because the quorum is soon lost if all daemons stop together.
            self._stop_first.push_async_callback(lease_loop.close)
            runtime.health_loop.start()
            backend = await self._open_backend(lease_loop)
            await runtime.start_local_loops(backend, self._listeners.address)
        elif await in_thread(partial(joined_as_witness, self._data_dir)):
            await node.registration.register(witness_description(self.settings.node.name))
        await node.wait_for_membership()
        await self._record_name()  # the first node has only now become a member
        await runtime.shutdown_report_loop.report(is_shutting_down=False)
        node.not_ready_reason = ""
        self._start_tasks(runtime)
        _log.info("ready", node=self.settings.node.name, **self.addresses)

    def detect_stalls(self) -> StallDetector:
        """Start reporting the stalls of the running loop, which must serve only this daemon."""
        return detect_stalls(self._node.metrics.stalls)

    async def stop(self) -> None:
        """Stop serving and finish work in progress. Guests keep running, unless the host stops.

        The listeners close before the components that serve their calls. The peer connections
        close last, because a leader needs them to transfer leadership.
        """
        try:
            if self.runtime is not None and await asyncio.to_thread(host.is_shutting_down):
                plan = await in_thread(partial(read_plan, self.settings.vm.host_shutdown_seconds))
                await HostShutdown(self.runtime, plan).run()
        finally:
            await self._close()

    async def _close(self) -> None:
        self._node.not_ready_reason = STOPPING
        async with self._stop_last as stack:
            stack.push_async_callback(self._node.close)
            if self.runtime is not None:
                stack.push_async_callback(self.runtime.close)
            stack.push_async_callback(self._listeners.close)
            await self._stop_first.aclose()
        _log.info("stopped", node=self.settings.node.name)

    async def _open_network_listeners(self, credentials: NodeCredentials) -> PeerConnections:
        """Open the listener for other nodes, and then the listeners for remote clients."""
        first_members = await in_thread(partial(initial_members, self._data_dir))
        peer_key = await in_thread(partial(ensure_peer_key, self._data_dir / "pki"))
        peers = PeerConnections(self._node, credentials, peer_key, first_members)
        self.cluster_switch.leave_relays = peers.relay.disconnected
        self._stop_last.push_async_callback(peers.close)
        await peers.open(self._network, self._listeners.new_quic_listener)
        peers.on_removal.append(self._listeners.disconnect_member)
        await self._listeners.open(
            credentials, peers.admission(), peers.grpc_network.serve_stream, peers.relay.udp
        )
        self._connected = True
        return peers

    async def _serve(
        self, peers: PeerConnections, credentials: NodeCredentials, *, is_witness: bool
    ) -> NodeRuntime:
        """Build the runtime, route calls to it, and start the tasks that need no hypervisor."""
        node = self._node
        renewer = CertificateRenewer(
            credentials,
            self._load_credentials,
            partial(self._update_credentials, peers),
            request_from_voter=partial(self._request_certificate, peers),
            is_voter=peers.needs_ca_key,
            now_ms=node.clocks.now_ms,
            on_failure=node.on_failure,
        )
        self._stop_first.push_async_callback(renewer.close)
        peers.on_address_change.append(lambda address: renewer.wake())
        runtime = self.runtime = NodeRuntime(
            node,
            peers,
            membership=node.engine,
            # A witness (a Raft voter that runs no VMs) does not have the cluster's encryption key,
            # so it gets a temporary key. That key only signs the short-lived credentials for VM
            # consoles, and encrypts no stored data.
            secrets=SecretBox(os.urandom(32)) if is_witness else await open_secrets(node),
            certificates=renewer,
            ca_sha256=credentials.ca_fingerprint,
            cluster_switch=self._cluster_switch_port,
            is_witness=is_witness,
            ui_urls=lambda: ui_urls(self.settings, self.addresses["https"], peers.address),
            browser_certificate=self._listeners.browser_certificate,
        )
        self._stop_first.callback(runtime.pipeline.shutdown.stop)
        peers.on_address_change.append(runtime.cluster_loops.members.set_address)
        peers.grpc_network.addresses.on_unregistered = runtime.cluster_loops.members.wake
        peers.on_paths_change.append(runtime.cluster_loops.members.wake)
        await runtime.open()
        self._startup_gate.serve(peers.build_router(runtime.pipeline))
        self._listeners.serve_sign_in(make_sign_in(self.settings, runtime.pipeline))
        renewer.start()
        if reason := joint_upgrade_reason(node.state, self.settings.node.name):
            _log.info("waiting for the upgrade of all members", reason=reason)
            node.not_ready_reason = "waiting for the upgrade of all members"
            await runtime.wait_for_joint_upgrade(self._open_backend)
        runtime.start_cluster_loops()
        return runtime

    async def _record_name(self) -> None:
        node = self._node
        await in_thread(partial(record_node_name, self._data_dir, node.state, node.identity))

    def _runs_as_witness(self) -> bool:
        has_joined = bool(initial_members(self._data_dir))
        return runs_as_witness(self.settings, self._node.state, has_joined=has_joined)

    def _start_tasks(self, runtime: NodeRuntime) -> None:
        """Start the background tasks that run once the node is ready."""
        on_failure = self._node.on_failure
        clean_up = partial(remove_leftovers_periodically, runtime.node_ctx)
        task = spawn_restarting(clean_up, name="leftovers of restores", on_failure=on_failure)
        self._stop_first.callback(task.cancel)
        # `watch_role` restarts the daemon when this node's role changes to or from agent (a node
        # that is neither a Raft voter nor a learner). With etcd no restart is needed, because nodes
        # of every role read the log from etcd.
        if self.settings.consensus.engine != "etcd":
            task = spawn(self.cluster_switch.watch_role(), name="role", on_failure=on_failure)
            self._stop_first.callback(task.cancel)
        # A rehearsal has the ID and the CA of the original site, whose clients would trust it.
        if self.settings.transport.http.announce and not self._node.state.is_rehearsal:
            from blixard.daemon.host.mdns import announce, log_failure  # noqa: PLC0415 - rarely used

            work = announce(self._node.identity, self._listeners.addresses["https"])
            task = spawn(work, name="announcement", on_failure=log_failure)
            self._stop_first.push_async_callback(cancel_tasks, [task])

    def _update_credentials(self, peers: PeerConnections, credentials: NodeCredentials) -> None:
        """Present a new certificate to clients and peers."""
        self._listeners.update_credentials(credentials)
        peers.update_credentials(credentials)

    def _certificate_names(self) -> tuple[str, ...]:
        """Return the names by which members and clients reach this node, without duplicates."""
        cluster = self.settings.cluster
        addresses = (cluster.advertise_address, *cluster.standby_addresses, cluster.bind_address)
        own_hosts = (parse_bind_address(address)[0] for address in addresses if address)
        configured = (
            *(name for name in own_hosts if not is_unspecified(name)),
            *self.settings.tls.extra_names,
        )
        return tuple(dict.fromkeys((*host.host_names(), *configured)))

    async def _request_certificate(self, peers: PeerConnections) -> NodeCredentials:
        """Request a certificate from a voter. Used if this node does not have the CA's key."""
        return await renew_via_voter(
            self._data_dir / "pki",
            identity=self._node.identity,
            names=self._certificate_names(),
            call_voter=peers.request_certificate,
        )

    def _load_credentials(self, *, force_new: bool = False) -> NodeCredentials:
        credentials = ensure(
            self._data_dir / "pki",
            identity=self._node.identity,
            names=self._certificate_names(),
            now=datetime.fromtimestamp(self._node.clocks.now_ms() / 1000, UTC),
            force_renewal=force_new,
        )
        if credentials.issue_reason:
            _log.info("issued the node's certificate", reason=credentials.issue_reason)
        _publish_ca_certificate(self._data_dir, credentials.ca_cert_pem)
        return credentials

    async def _open_backend(self, lease_loop: LeaseLoop | None = None) -> Backend:
        """Open the backend. If the hypervisor is not up yet, wait and report that in /ready."""
        self._node.not_ready_reason = "detecting the accelerator"
        owner = f"{self._node.state.cluster_id}.{self.settings.node.name}"
        backend = await make_backend(
            self.settings, owner=owner, is_clock_trusted=lambda: self._node.clocks.is_trusted
        )
        if lease_loop is not None:
            lease_loop.report_frozen_to(backend.set_fenced)
        while True:
            try:
                await backend.open()
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE:
                    raise
                if self._node.not_ready_reason != str(error):
                    _log.warning("waiting for the hypervisor", error=str(error))
                self._node.not_ready_reason = str(error)
                await asyncio.sleep(HYPERVISOR_RETRY_SECONDS)
            else:
                return backend


def _publish_ca_certificate(data_dir: Path, ca_cert_pem: bytes) -> None:
    """Write the CA certificate to a world-readable file, from which clients copy it.

    :raises BlixardError: UNAVAILABLE if the file cannot be written.
    """
    public, staging = data_dir / "ca.pem", data_dir / ".ca.pem.new"
    try:
        if public.exists() and public.read_bytes() == ca_cert_pem:
            return
        staging.write_bytes(ca_cert_pem)
        staging.chmod(0o644)
        staging.replace(public)
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"cannot write the CA certificate to {public}: {error}"
        ) from error
