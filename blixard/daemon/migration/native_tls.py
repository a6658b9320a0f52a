"""Sets up live migrations in which the two QEMU processes connect directly, with QEMU's own TLS.

Each migration attempt has its own certificate authority, so QEMU on the target accepts only the
source of that attempt. See docs/design/migration.md#native-tls.
"""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.config.formats import parse_port_range
from blixard.config.settings import Settings
from blixard.daemon.host.channel_identity import advertised_host, listen
from blixard.daemon.migration import probe
from blixard.daemon.migration.native_attempt import NativeAttempt, NativeHost
from blixard.daemon.migration.qemu_connections import QemuConnections, abort_recorded
from blixard.daemon.migration.tunnels import MigrationTunnels
from blixard.hypervisor.contract.migration import MigrationSockets, NativeEndpoint
from blixard.hypervisor.contract.native_tls import (
    BUSY_SECONDS,
    NativeOffer,
    NativeRequest,
    PortPair,
    ProbeOffer,
    unavailable_error,
)
from blixard.hypervisor.contract.tunnels import Tunnel
from blixard.hypervisor.host import tcp_sockets
from blixard.hypervisor.host.migration_tls import CertificateDirectory
from blixard.model.formats.tunnel_offer import TunnelOffer
from blixard.security import certificates, migration_certificates

ADMIT_WAIT_SECONDS = 3.0
"""How long the target waits for the lock on libvirt's host-wide certificate directory.

The source is waiting for the reply to `admit`, so this time is shorter than the source's timeout.
"""
LINK_RATE_SECONDS = 300.0
"""How long a measured link rate is reused, so that a drain measures each link only once."""


class NativeTlsMigrations:
    """Implements `blixard.hypervisor.contract.native_tls.NativeTls` for this node.

    :param on_failure: called on an unexpected exception.
    """

    def __init__(
        self,
        settings: Settings,
        tunnels: MigrationTunnels,
        *,
        on_failure: Callable[[BaseException], None],
        directory: CertificateDirectory = CertificateDirectory(),  # noqa: B008 - it is frozen
    ) -> None:
        self._settings = settings
        self._tunnels = tunnels
        self._node = settings.node.name
        records = Path(settings.node.run_dir) / "migrations"
        self._host = NativeHost(self._node, directory, records, on_failure)
        ports = parse_port_range(settings.migration.native_ports)
        self._port_pairs = deque(map(PortPair, ports[::2], ports[1::2]))
        self._incoming: dict[str, tuple[PortPair, NativeAttempt]] = {}
        self._probes: set[asyncio.Task[None]] = set()
        self._link_rates: dict[str, tuple[int, float]] = {}  # the rate and its expiry, by address

    @property
    def compression_threads(self) -> int:
        """See `NativeTls`."""
        migration = self._settings.migration
        return (
            0 if migration.compression == "never" else min(migration.channels, os.cpu_count() or 1)
        )

    def recover(self) -> None:
        """Clean up after a daemon that was killed. Call this before any migration starts."""
        if self._settings.vm.backend == "libvirt":
            abort_recorded(self._host.records)
            self._host.certificates.clear()

    def check_ready(self) -> None:
        """See `NativeTls`."""
        if self._settings.migration.data_path == "tunnel":
            raise unavailable_error(f'node {self._node} has migration.data_path = "tunnel"')
        if problem := self._setup_problem():
            raise unavailable_error(f"node {self._node} is not set up for native TLS: {problem}")

    def answer_probe(self, source: str) -> ProbeOffer:
        """See `NativeTls`."""
        self.check_ready()
        peer = self._tunnels.identity_of(source)
        for _ in range(len(self._port_pairs)):
            # Rotate the port pairs, so that concurrent probes and consecutive attempts get
            # different ports.
            self._port_pairs.rotate(-1)
            if listeners := self._listen(ports := self._port_pairs[-1]):
                work = probe.answer(listeners, self._tunnels.tls_contexts(), peer)
                task = spawn(work, name="migration probe", on_failure=self._host.on_failure)
                self._probes.add(task)
                task.add_done_callback(self._probes.discard)
                host = advertised_host(self._settings.migration.bind_address)
                return ProbeOffer(
                    host=host, ports=ports, compression_threads=self.compression_threads
                )
        raise self._no_ports_error()

    async def probe(
        self, target: str, offer: ProbeOffer, *, measure_link: bool = False
    ) -> NativeSource:
        """See `NativeTls`."""
        address = await self._tunnels.resolve(target, offer.host)
        peer, contexts = self._tunnels.identity_of(target), self._tunnels.tls_contexts()
        link_rate, expires_at = self._link_rates.get(address, (0, 0.0))
        must_measure = measure_link and time.monotonic() >= expires_at
        disks, memory = await asyncio.gather(
            probe.probe_port(address, offer.ports.disks, contexts, peer),
            probe.probe_port(
                address, offer.ports.memory, contexts, peer, measure_link=must_measure
            ),
        )
        if problem := disks.problem or memory.problem:
            raise unavailable_error(f"node {self._node} {problem}")
        if must_measure:
            link_rate = memory.link_rate
            self._link_rates[address] = link_rate, time.monotonic() + LINK_RATE_SECONDS
        channels = self._settings.migration.channels
        return NativeSource(
            self._host, address, offer.ports, channels, link_rate if measure_link else 0
        )

    async def admit(
        self, source: str, operation: str, sockets: MigrationSockets, request: NativeRequest
    ) -> tuple[TunnelOffer, NativeOffer]:
        """See `NativeTls`."""
        self.check_ready()
        if operation in self._incoming:
            await self._incoming[operation][1].close()
        attempt = NativeAttempt(self._host)
        try:
            await attempt.lock(ADMIT_WAIT_SECONDS)
            self._reserve(operation, request.ports, attempt)
            issued = migration_certificates.issue(request.public_key, now=datetime.now(UTC))
            connections = QemuConnections(ports=request.ports)
            attempt.install(
                connections,
                "server",
                ca=issued.ca,
                certificate=issued.server,
                key=issued.server_key,
            )
            offer = await self._tunnels.admit(source, operation, sockets)
            attempt.watch(connections, self._tunnels.manager.admitted_end(operation))
        except BaseException:
            await attempt.close()
            raise
        return offer, NativeOffer(
            server_name=migration_certificates.SERVER_NAME,
            ca=issued.ca,
            client_certificate=issued.client,
            channels=self._settings.migration.channels,
        )

    async def close(self) -> None:
        """End all probes and incoming attempts. Outgoing attempts are closed by their callers."""
        await cancel_all(*self._probes)
        for _, attempt in tuple(self._incoming.values()):
            await attempt.close()

    def _setup_problem(self) -> str:
        if self._settings.vm.backend != "libvirt":
            return f"vm.backend is {self._settings.vm.backend}"
        directory = self._host.certificates
        try:
            if problem := directory.setup_problem():
                return problem
        except OSError as error:
            return f"cannot read {directory.qemu_conf}: {error.strerror}"
        if not os.access(directory.path, os.W_OK):
            return f"blixardd cannot write to {directory.path}; restart blixardd"
        try:
            tcp_sockets.check_can_abort()
        except OSError as error:
            return (
                f"blixardd cannot abort TCP connections ({error.strerror}), which needs "
                "CAP_NET_ADMIN and a kernel with CONFIG_INET_DIAG_DESTROY"
            )
        return ""

    def _reserve(self, operation: str, ports: PortPair, attempt: NativeAttempt) -> None:
        """Reserve the ports for an attempt, until the attempt is closed."""
        listeners = self._listen(ports) if ports in self._port_pairs else []
        if not listeners:
            raise self._no_ports_error()
        for listener in listeners:
            listener.close()
        self._incoming[operation] = ports, attempt

    def _listen(self, ports: PortPair) -> list[socket.socket]:
        """Listen on both ports. Return no sockets if a port is reserved or in use."""
        self._incoming = {
            key: held for key, held in self._incoming.items() if not held[1].is_closed
        }
        if any(ports == reserved for reserved, _ in self._incoming.values()):
            return []
        host = self._settings.migration.bind_address.rpartition(":")[0]
        listeners: list[socket.socket] = []
        try:
            for port in ports:
                listeners.append(listen(f"{host}:{port}"))
        except OSError:
            for listener in listeners:
                listener.close()
            return []
        return listeners

    def _no_ports_error(self) -> Exception:
        return unavailable_error(
            f"node {self._node} has no free ports in migration.native_ports "
            f"({self._settings.migration.native_ports})"
        )


class NativeSource:
    """Implements `blixard.hypervisor.contract.native_tls.OutgoingAttempt`."""

    def __init__(
        self, host: NativeHost, address: str, ports: PortPair, channels: int, link_rate: int
    ) -> None:
        self.link_rate = link_rate
        self._attempt = NativeAttempt(host)
        self._address = address
        self._channels = channels
        self._key = certificates.new_key()
        public_key = migration_certificates.public_key_pem(self._key)
        self.request = NativeRequest(ports=ports, public_key=public_key)

    async def lock(self) -> None:
        """See `OutgoingAttempt`."""
        await self._attempt.lock(BUSY_SECONDS)

    async def start(self, offer: NativeOffer, tunnel: Tunnel) -> NativeEndpoint:
        """See `OutgoingAttempt`."""
        await self.lock()
        ports, key = self.request.ports, certificates.key_pem(self._key)
        connections = QemuConnections(ports=ports, target_address=self._address)
        self._attempt.install(
            connections, "client", ca=offer.ca, certificate=offer.client_certificate, key=key
        )
        self._attempt.watch(connections, tunnel)
        return NativeEndpoint(
            address=self._address,
            disks_port=ports.disks,
            memory_port=ports.memory,
            server_name=offer.server_name,
            channels=min(self._channels, offer.channels),
        )

    async def close(self) -> None:
        """See `OutgoingAttempt`."""
        await self._attempt.close()
