"""Reports the host's CPU topology, and keeps all other threads of guests off dedicated cores."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_all
from blixard.aiokit.wakeup import wait_for_event
from blixard.model.errors import BlixardError
from blixard.model.replicated.cpus import ReportCpuTopology
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.cpu_placement import cpu_placement
from blixard.state.cpus.inventory import shared_cpus
from blixard.state.feature_levels import upgrade_is_finished

_log = structlog.get_logger(__name__)

REPORT_SECONDS = 10.0
CHECK_SECONDS = 60.0
"""Without quorum, no change of the state announces that a guest has started."""
RETRY_SECONDS = 5.0
DEBOUNCE_SECONDS = 0.05


async def report_cpu_topology(ports: ReconcilePorts) -> None:
    """Report the host's CPU topology if it has changed. Log a failure."""
    state = ports.state()
    if ports.node not in state.nodes or not upgrade_is_finished(state):
        return
    try:
        topology = await ports.backend.cpu_topology()
        if topology and topology != ports.state().cpu_topologies.get(ports.node):
            await ports.propose(ReportCpuTopology(topology=topology))
    except BlixardError as error:
        _log.info("failed to report the host's CPU topology", error=str(error))


class CpuLoop:
    """Runs until closed. The pins stay in force while the daemon or libvirtd is stopped."""

    def __init__(
        self, ports: ReconcilePorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._tasks: list[asyncio.Task[None]] = []
        self._guests = LocalVms(ports.node, lambda vm: bool(vm.report.boot_revision))
        self._shared_cpus: tuple[int, ...] = ()
        self._due: set[str] = set()
        self._wakeup = asyncio.Event()

    def start(self) -> None:
        """Start the loop."""
        for work in (self._report, self._watch_state, self._pin_guests):
            self._tasks.append(spawn_restarting(work, name="cpus", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_all(*self._tasks)

    async def _report(self) -> None:
        while True:
            await report_cpu_topology(self._ports)
            await asyncio.sleep(REPORT_SECONDS)

    async def _watch_state(self) -> None:
        # A dedicated VM may have left while the daemon was stopped, so all guests are due at first.
        is_first = True
        async for _ in self._ports.watch():
            state = self._ports.state()
            if self._ports.node in state.cpu_topologies:
                changes, shared = self._guests.refresh(state), shared_cpus(state, self._ports.node)
                if is_first or shared != self._shared_cpus:
                    self._due.update(self._guests.vms)
                elif shared:
                    self._due.update(change.uuid for change in changes)
                is_first, self._shared_cpus = False, shared
            if self._due:
                self._wakeup.set()
            await asyncio.sleep(DEBOUNCE_SECONDS)

    async def _pin_guests(self) -> None:
        while True:
            await wait_for_event(self._wakeup, RETRY_SECONDS if self._due else CHECK_SECONDS)
            if not self._wakeup.is_set() and not self._due and self._shared_cpus:
                self._due.update(self._ports.state().vms_by_node.get(self._ports.node, ()))
            self._wakeup.clear()
            due, self._due = self._due, set()
            failed = [uuid for uuid in sorted(due) if not await self._pin(uuid)]
            self._due.update(failed)

    async def _pin(self, uuid: str) -> bool:
        """Pin one guest, and return whether that is done."""
        state, node = self._ports.state(), self._ports.node
        if (vm := state.vms.get(uuid)) is None or vm.node != node:
            return True
        if vm.moving:  # libvirt does not change a guest that is migrating.
            return False
        try:
            await self._ports.backend.pin_cpus(
                uuid, cpu_placement(state, vm, node, self._shared_cpus)
            )
        except BlixardError as error:
            _log.warning("failed to pin the CPUs of a guest", vm=vm.name, error=str(error))
            return False
        return True
