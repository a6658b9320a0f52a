"""Runs the periodic checks of this host, and provides their results to the list of problems."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_all
from blixard.backups.monitor import StoreMonitor
from blixard.backups.stores import BackupStores
from blixard.config.settings import Settings
from blixard.daemon.host.diagnostics import DiagnosticsCollector
from blixard.daemon.host.doctor_loop import DoctorLoop
from blixard.daemon.host.redundancy_loop import RedundancyLoop
from blixard.daemon.node import Node
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.networks import gateway
from blixard.model.requests import NodeObservations
from blixard.reconcile.host.tap_loop import TapLoop
from blixard.reconcile.host.vxlan_probe_loop import VxlanProbeLoop
from blixard.security.operator_certificate import CertificateStatus


def _runs_doctor(settings: Settings) -> bool:
    """Return whether the daemon is a systemd service with real guests, as doctor expects."""
    return settings.vm.backend != "fake" and "NOTIFY_SOCKET" in os.environ


class HostMonitor:
    """Each check has its own task, so that a check that hangs delays no other check."""

    def __init__(
        self, node: Node, stores: BackupStores, browser_certificate: Callable[[], CertificateStatus]
    ) -> None:
        settings = node.settings
        self._node, self._browser_certificate = node, browser_certificate
        self._stores = StoreMonitor(stores, settings.node.name, node.clocks.now_ms)
        self._taps = TapLoop()
        self._probes = VxlanProbeLoop(settings.node.name, lambda: node.state)
        self.awaits_probes = self._probes.is_settling
        self._doctor = DoctorLoop(
            DiagnosticsCollector(settings).run_doctor, settings.node.ignored_checks
        )
        self._redundancy = RedundancyLoop(settings.node.ignored_checks)
        self._is_real_host = settings.vm.backend != "fake"
        self._runs_doctor = _runs_doctor(settings)
        self._gateway_bytes: dict[tuple[str, str], int] = {}
        self._tasks: list[asyncio.Task[None]] = []

    def start(self, backend: Backend) -> None:
        """Start the checks. The backend must be open."""
        for store in self._node.settings.backup.stores:
            self._spawn(f"checks of backup store {store}", partial(self._stores.run, store))
        if self._is_real_host:
            self._spawn("checks of tap devices", partial(self._taps.run, backend))
            self._spawn("checks of bonds and RAID arrays", self._redundancy.run)
            self._spawn("VXLAN probes", self._probes.run)
        if self._runs_doctor:
            self._spawn("host checks", self._doctor.run)

    async def close(self) -> None:
        """Stop the checks."""
        await cancel_all(*self._tasks)

    def observations(self) -> NodeObservations:
        """Return the latest results, without any IO."""
        certificate = self._browser_certificate()
        awaits_doctor = bool(self._tasks) and self._runs_doctor and self._doctor.failed is None
        return NodeObservations(
            is_incomplete=awaits_doctor or bool(self._node.not_ready_reason),
            internal_errors=self._node.metrics.internal_errors.recent_sources(),
            stalls=self._node.metrics.stalls.recent(),
            slow_flush_ms=self._node.flush_reports.slow_flush_ms(),
            log_disk=self._node.log_disk.describe(),
            failed_checks=(*(self._doctor.failed or ()), *self._redundancy.failed),
            stores=tuple(self._stores.conditions.values()),
            browser_certificate_expires_at_ms=certificate.expires_at_ms,
            browser_certificate_error=certificate.error,
            vxlan_lost_mtus=self._probes.lost_mtus(),
            disconnected_guests=self._taps.disconnected,
        )

    def update_gauges(self) -> None:
        """Set the gauges from the latest results."""
        metrics, observed = self._node.metrics, self.observations()
        if expires_at_ms := observed.browser_certificate_expires_at_ms:
            metrics.node.certificate_expiry.labels("browser").set(expires_at_ms / 1000)
        metrics.backup_stores.set_space(observed.stores)
        if self._is_real_host:
            self._count_gateway_bytes()

    def _count_gateway_bytes(self) -> None:
        counter, previous = self._node.metrics.node.gateway_bytes, self._gateway_bytes
        self._gateway_bytes = {
            (name, direction): total
            for name, network in self._node.state.networks.items()
            if network.spec.gateway
            for direction, total in gateway.transferred_bytes(network).items()
        }
        for labels in previous.keys() - self._gateway_bytes.keys():
            counter.remove(*labels)
        for labels, total in self._gateway_bytes.items():
            growth = total - previous.get(labels, 0)
            counter.labels(*labels).inc(total if growth < 0 else growth)  # a new bridge starts at 0

    def _spawn(self, name: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._tasks.append(spawn_restarting(work, name=name, on_failure=self._node.on_failure))
