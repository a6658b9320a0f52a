"""Checks this node's hypervisor, data disk and networks, and reports each change to the cluster.

The loop starts before the daemon has connected to the hypervisor, so that a hypervisor that never
comes up is reported too. Storage pools are checked by `blixard.reconcile.host.pool_loop`.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_all, spawn
from blixard.aiokit.wakeup import wait_for_event
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.networks.events import watch_links
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Body
from blixard.model.replicated.health import (
    BridgeLink,
    LinkFault,
    NodeHealth,
    ReportHealth,
)
from blixard.model.replicated.records import Outcome
from blixard.model.volume import MIB
from blixard.reconcile.host.uplink_history import UplinkHistory
from blixard.scheduler.faults import may_need_reset
from blixard.state.cluster import ClusterState
from blixard.state.network.usage import networks_on
from blixard.state.nodes.health import health_of

_log = structlog.get_logger(__name__)

INTERVAL_SECONDS = 5.0
NETWORK_INTERVAL_SECONDS = 10.0
PROBE_SECONDS = 5.0
FAILED_PROBES_MAX = 3
"""The hypervisor is unhealthy after this many failed probes in a row.

A restart of libvirtd takes less time.
"""
FULL_MIB = 32
RECOVERED_MIB = 128
"""A disk is full below `FULL_MIB` of free space, and stays full until it has `RECOVERED_MIB`."""
SMALL_DISK_MIB = 2048
"""Both limits shrink in proportion for a disk below this size."""

HYPERVISOR_DOWN = "libvirtd does not respond"
DISK_FULL = "the data disk is full"
_NO_DOMAIN = "00000000-0000-0000-0000-000000000000"


def is_full(size_mib: float, free_mib: float, *, was_full: bool) -> bool:
    """Return whether a file system has too little free space for guests to run."""
    limit_mib = RECOVERED_MIB if was_full else FULL_MIB
    return free_mib < limit_mib * min(size_mib / SMALL_DISK_MIB, 1)


def data_disk_problem(directory: Path, *, was_full: bool) -> str:
    """Return why guests cannot write below `directory`, or ''. Blocks."""
    try:
        stats = os.statvfs(directory)
    except OSError as error:
        return f"the data disk has failed: {error.strerror}"
    if stats.f_flag & os.ST_RDONLY:
        return "the data disk is read-only"
    size_mib, free_mib = (
        count * stats.f_frsize / MIB for count in (stats.f_blocks, stats.f_bavail)
    )
    return DISK_FULL if is_full(size_mib, free_mib, was_full=was_full) else ""


@dataclass(frozen=True, kw_only=True)
class HealthPorts:
    """The dependencies of `HealthLoop`. `on_check` is called with the result of each check.

    `guest_uuids` blocks, and lists the host's guests without libvirtd, which a hung pool can stall.
    """

    node: str
    state: Callable[[], ClusterState]
    watch: Callable[[], AsyncIterator[object]]
    propose: Callable[[Body], Awaitable[Outcome]]
    data_dir: Path
    on_check: Callable[[NodeHealth], None]
    guest_uuids: Callable[[], frozenset[str]] = frozenset
    migration_address: str = ""


class HealthLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: HealthPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._tasks: list[asyncio.Task[None]] = []
        self._networks_changed = asyncio.Event()
        self._networks: dict[str, str] | None = None
        self._networks_checked_at = 0.0
        self._uplinks = UplinkHistory()
        self._links: tuple[tuple[LinkFault, ...], tuple[str, ...]] | None = None
        self.reported_at = 0.0
        """The monotonic time at which the last check began whose result the cluster has, or 0."""
        self._wakeup = asyncio.Event()
        self._backend: Backend | None = None
        self._disk_errors: Callable[[], tuple[str, ...]] = tuple
        self._failed_probes = 0
        self._has_foreign_guests: bool | None = None
        self._outdated_qemu: dict[str, int] | None = None

    def set_outdated_qemu(self, versions: dict[str, int]) -> None:
        """Set the guests for `NodeHealth.outdated_qemu`."""
        self._outdated_qemu = versions

    def set_links(self, faults: tuple[LinkFault, ...], cut_peers: tuple[str, ...]) -> None:
        """Set `NodeHealth.link_faults` and `NodeHealth.cut_peers`, and report them at once."""
        self._links = faults, cut_peers
        self._wakeup.set()

    def has_only_own_guests(self) -> bool:
        """Return whether the last check has looked for foreign guests, and has found none."""
        return self._has_foreign_guests is False

    def start(self) -> None:
        """Start the loop. The node must have the cluster state."""
        for work in (self._run(), self._watch_networks(), self._check_networks()):
            self._tasks.append(spawn(work, name="health", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_all(*self._tasks)

    def attach(self, backend: Backend, disk_errors: Callable[[], tuple[str, ...]]) -> None:
        """Probe an open backend from now on.

        :param disk_errors: returns the value for `NodeHealth.disk_errors`.
        """
        self._backend, self._disk_errors = backend, disk_errors
        self._networks_changed.set()
        self._wakeup.set()

    async def _run(self) -> None:
        while True:
            await wait_for_event(self._wakeup, INTERVAL_SECONDS)
            self._wakeup.clear()
            checked_at = self._networks_checked_at  # the oldest part of the report
            health = await self._check()
            self._ports.on_check(health)
            try:
                await self._report(health)
                self.reported_at = checked_at
            except BlixardError as error:
                _log.info("failed to report the node's health", error=str(error))

    async def _watch_networks(self) -> None:
        """Check a new network at once, because its first VM is often created right afterwards."""
        seen = self._ports.state().networks
        async for _ in self._ports.watch():
            if (networks := self._ports.state().networks) is not seen:
                seen = networks
                if self._networks:
                    self._wakeup.set()  # an unavailable network may now be offered here
                self._networks_changed.set()

    async def _check_networks(self) -> None:
        """Check the networks in a separate task, because the check can wait for DNS."""
        changed = self._networks_changed
        while True:
            # Notice a repair at once, because an outdated report makes the cluster refuse VMs.
            with watch_links(changed.set) if self._networks else nullcontext():
                changed.clear()
                started_at = time.monotonic()
                found = await self._backend.unavailable_networks() if self._backend else None
                self._networks_checked_at = 0.0 if found is None else started_at
                if found == self._networks:
                    await wait_for_event(changed, NETWORK_INTERVAL_SECONDS)
                else:
                    self._networks = found
                    self._wakeup.set()

    async def _check(self) -> NodeHealth:
        ports = self._ports
        recorded = health_of(ports.state(), ports.node)
        self._failed_probes = 0 if await self._probe_hypervisor() else self._failed_probes + 1
        # A restart of the daemon resets the count, and must not clear a recorded fault.
        is_down = self._failed_probes >= (1 if recorded.hypervisor else FAILED_PROBES_MAX)
        check_disk = partial(data_disk_problem, ports.data_dir, was_full=bool(recorded.data_disk))
        self._has_foreign_guests = await self._find_foreign_guests()
        health = NodeHealth(
            hypervisor=HYPERVISOR_DOWN if is_down else "",
            data_disk=await in_thread(check_disk),
            disk_errors=self._disk_errors(),
            networks=recorded.networks if self._networks is None else self._offered(self._networks),
            has_foreign_guests=True if self._has_foreign_guests else UNSET,
            outdated_qemu=self._own_outdated_guests(recorded) or UNSET,
            bridge_links=await self._bridge_links(recorded) or UNSET,
        )
        return self._with_links(await self._with_uplinks(health), recorded)

    def _with_links(self, health: NodeHealth, recorded: NodeHealth) -> NodeHealth:
        faults, cut_peers = self._links or (recorded.link_faults, recorded.cut_peers)
        return replace(
            health,
            link_faults=faults or UNSET,
            cut_peers=cut_peers or UNSET,
            migration_address=self._ports.migration_address or UNSET,
        )

    async def _with_uplinks(self, health: NodeHealth) -> NodeHealth:
        """Add the lost uplinks, which cannot wait for the slower check of all networks."""
        lost = self._offered(await self._backend.lost_uplinks()) if self._backend else {}
        self._uplinks.record(lost, asyncio.get_running_loop().time())
        health = replace(health, networks=dict(sorted((lost | health.networks).items())))
        losses = self._uplinks.losses
        return replace(health, lost_uplinks=tuple(lost) or UNSET, uplink_losses=losses or UNSET)

    async def _bridge_links(self, recorded: NodeHealth) -> dict[str, BridgeLink]:
        if self._backend is None:
            return recorded.bridge_links or {}
        return await self._backend.bridge_links()

    def _own_outdated_guests(self, recorded: NodeHealth) -> dict[str, int]:
        state = self._ports.state()
        if self._outdated_qemu is None:
            return recorded.outdated_qemu or {}
        own = state.vms_by_node.get(self._ports.node, ())
        return {uuid: major for uuid, major in sorted(self._outdated_qemu.items()) if uuid in own}

    async def _find_foreign_guests(self) -> bool | None:
        """Return whether a reset would end foreign guests; None if no reset is in question."""
        state, node = self._ports.state(), self._ports.node
        if not may_need_reset(state, node):
            return None
        try:
            running = await in_thread(self._ports.guest_uuids)
        except OSError as error:
            _log.warning("failed to list the host's guests", error=str(error))
            return True
        return bool(running.difference(state.vms_by_node.get(node, ())))

    def _offered(self, problems: dict[str, str]) -> dict[str, str]:
        """Leave out the networks that are limited to other nodes."""
        state = self._ports.state()
        record = state.nodes.get(self._ports.node)
        offered = networks_on(state, record) if record and problems else ()
        return {name: problem for name, problem in problems.items() if name in offered}

    async def _probe_hypervisor(self) -> bool:
        if self._backend is None:
            return False
        try:
            async with asyncio.timeout(PROBE_SECONDS):
                # Ask for a domain that does not exist, so that no hung guest can delay the answer.
                await self._backend.observe(_NO_DOMAIN)
        except (BlixardError, TimeoutError):
            return False
        return True

    async def _report(self, health: NodeHealth) -> None:
        state, node = self._ports.state(), self._ports.node
        if node in state.nodes and health != health_of(state, node):
            recorded = health_of(state, node)
            only_links = replace(health, bridge_links=recorded.bridge_links) == recorded
            (_log.info if only_links else _log.warning)(
                "the node's health has changed",
                hypervisor=health.hypervisor or "ok",
                data_disk=health.data_disk or "ok",
                guests_with_disk_errors=len(health.disk_errors),
                guests_in_outdated_qemu=len(health.outdated_qemu or ()),
                unavailable_networks=health.networks,
                faulty_links=[fault.address for fault in health.link_faults or ()],
            )
            await self._ports.propose(ReportHealth(health=health))
