"""An `OperatedCluster` whose daemons run on a `VirtualLoop`. See docs/development/simulation.md."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Mapping
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from blixard.client.address import Address, Credentials
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.options import Options
from blixard.daemon.node import Node
from blixard.hypervisor.fake.migration import REASON_ARRIVED, REASON_MIGRATING
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host.link_probes import (
    CONNECT_SECONDS,
    ECHO_ATTEMPTS,
    ECHO_SECONDS,
    ProbeResult,
)
from tests.support.clusters.operated import OperatedCluster
from tests.support.security.policy_validator import validate_in_process
from tests.support.simulation import threads
from tests.support.simulation.host import SimulatedHost
from tests.support.simulation.hypervisor import Hypervisor
from tests.support.simulation.intervals import RAFT_TIMING, lengthen_intervals
from tests.support.simulation.loop import current_process, running_loop
from tests.support.simulation.network import STANDBY_SUFFIX, Network
from tests.support.simulation.peers import ClientConnection, Listeners, Peers
from tests.support.simulation.storage import LogWorker, Storage
from tests.support.simulation.system import System
from tests.support.simulation.transfers import NbdServer, receive_file, send_file


class SimulatedCluster(OperatedCluster):
    """`crashes` collects the unexpected exceptions of the daemons' tasks."""

    hosts: dict[str, SimulatedHost]
    settings: Mapping[str, object] = {"images.builtin_catalog": False}
    has_standby_addresses = False

    def __init__(self, root: Path, patch: pytest.MonkeyPatch) -> None:
        self.system = System(root, patch)
        self.network, self.storage = Network(), Storage(root, patch, self._is_open)
        self.listening: dict[str, Peers] = {}
        self.crashes: list[BaseException] = []
        lengthen_intervals(patch)
        self._patch_daemon(patch)
        self._patch_connections(patch)
        super().__init__(root, patch)

    def backend_options(self) -> dict[str, Any]:
        """Return further arguments for the fake backend of a daemon that starts."""
        return {}

    def on_domain_change(
        self, host: SimulatedHost, before: DomainRecord | None, record: DomainRecord
    ) -> None:
        """Observe a domain that was saved or thawed."""

    def on_crash(self, error: BaseException) -> None:
        """Observe an unexpected exception in a daemon."""
        self.crashes.append(error)

    def connect(self, host: SimulatedHost, token: str) -> ClientConnection:
        """Return the connection of a new client."""
        return ClientConnection(host, token)

    async def close(self) -> None:
        await super().close()
        await running_loop().finish_ended_processes()
        if self.crashes:
            raise self.crashes[0]

    def _new_host(self, name: str) -> SimulatedHost:
        return SimulatedHost(self, name, self._monkeypatch)

    in_thread = staticmethod(threads.in_thread)

    def _current_host(self) -> SimulatedHost:
        return self.hosts[current_process().host]

    def _is_open(self, path: str) -> bool:
        """Return whether QEMU would lock a disk. It releases its locks during a switchover."""
        return any(
            path in (record.booted or record.domain).disk_paths
            for host in self.hosts.values()
            for record in map(host.domains.records.__getitem__, host.domains.active())
            if record.reason not in {REASON_ARRIVED, REASON_MIGRATING}
        )

    async def _probe_links(
        self, source: SimulatedHost, addresses: Collection[str], check_ports: Collection[str]
    ) -> dict[str, ProbeResult]:
        """A host's kernel answers the probes, even if its daemon is down."""

        def is_up(host: str) -> bool:
            name = host.removesuffix(STANDBY_SUFFIX)
            has_power = name in self.hosts and self.hosts[name].has_power
            is_cut = self.network.is_cut(source.name, name)
            return has_power and not is_cut and self.network.passes(host)

        def probe(host: str) -> ProbeResult:
            drops = self.network.drops_jumbo_frames and STANDBY_SUFFIX not in host
            found = ProbeResult(lost_bytes=9000 * drops, loss_percent=self.network.probe_loss(host))
            return found if is_up(host) else ProbeResult(is_up=False)

        results = {address: probe(address.partition(":")[0]) for address in addresses}
        if not all(result.is_up for result in results.values()):
            await asyncio.sleep(ECHO_ATTEMPTS * ECHO_SECONDS + CONNECT_SECONDS)
        return results

    async def _passes_full_segment(self, address: str) -> bool:
        return not self.network.drops_jumbo_frames

    def _new_engine(self, *args: Any, options: Options, **more: Any) -> RaftEngine:
        return RaftEngine(
            *args,
            options=replace(options, **RAFT_TIMING),
            worker=partial(LogWorker, self.storage),
            on_fatal=lambda reason: self.on_crash(RuntimeError(reason)),
            **more,
        )

    def _patch_daemon(self, patch: pytest.MonkeyPatch) -> None:
        host = self._current_host

        async def make_backend(settings: Any, **_: object) -> Hypervisor:
            return Hypervisor(host(), settings)

        for name, replacement in {
            "daemon.wiring.Node": partial(Node, on_failure=self.on_crash),
            # Simulated threads share one real thread, which would stay in the idle IO class.
            "images.scrub._set_idle_io_priority": lambda: None,
            "daemon.wiring.Listeners": lambda _, dispatcher, __: Listeners(host(), dispatcher),
            "daemon.wiring.PeerConnections": lambda node, *more: Peers(host(), node, more[-1]),
            "daemon.wiring.make_backend": make_backend,
            "daemon.runtime.make_probe": lambda: partial(self._probe_links, host()),
            "daemon.runtime.passes_full_segment": self._passes_full_segment,
            "daemon.cluster.engines.RaftEngine": self._new_engine,
            "daemon.host.facts.boot_id": lambda: host().boot_id,
            "daemon.host.facts.host_names": lambda: ("localhost",),
            "daemon.host.facts.is_shutting_down": lambda: host().is_shutting_down,
            "cli.base.preload.aiohttp": lambda: None,
            "hypervisor.disks.socket_work.receive_file": receive_file,
            "hypervisor.disks.socket_work.send_file": send_file,
            "hypervisor.fake.guard.SimulatedGuard": lambda *_: host().guard,
            "hypervisor.fake.migration._targets_by_socket": {},
            "reconcile.live_copy.session.NbdServer": NbdServer,
            "security.cedar_check._run": validate_in_process,
        }.items():
            patch.setattr(f"blixard.{name}", replacement)
        # Without a handler, the guard's log would appear in the output of commands.
        patch.setattr(logging.getLogger("blixard"), "handlers", [logging.NullHandler()])

    def _patch_connections(self, patch: pytest.MonkeyPatch) -> None:
        def open_wire(address: Address, credentials: Credentials) -> ClientConnection:
            return self.connect(self.hosts[self.storage.device_of(address.path)], credentials.token)

        async def open_pinned(name: str, port: int, *, token: str, **_: object) -> ClientConnection:
            return self.connect(self.hosts[name], token)

        async def no_error(*_: object) -> str:
            return ""

        patch.setattr("blixard.client.aio.open_wire", open_wire)
        joiner = "blixard.daemon.joining.joiner"
        patch.setattr(f"{joiner}.open_pinned", open_pinned)
        patch.setattr(f"{joiner}.ensure_peer_listener", lambda address: nullcontext(""))
        patch.setattr(f"{joiner}.members_reachability_error", no_error)
        patch.setattr("blixard.daemon.runtime._check_reachable", no_error)
