"""The control loop for a node's VMs, woken by state changes and by hypervisor events.

Each VM has its own worker, which observes, plans one step, executes it and observes again. A slow
guest therefore does not delay the other guests. The worker of an idle VM sleeps until it is woken.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.model.errors import BlixardError
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.permits import sync_permits
from blixard.reconcile.vm.worker import VmWorker
from blixard.state.vm.addresses import subnet_of

_log = structlog.get_logger(__name__)

EVENTS_RETRY_SECONDS = 1.0
RESYNC_SECONDS = 60.0
"""How often each VM is observed even without an event.

libvirt sends no event when a definition's devices or memory change, or when QEMU gets SIGSTOP.
"""


class ReconcileLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes.

    `on_change` is called with the UUID of each domain for which the hypervisor sends an event.
    """

    def __init__(
        self, ports: ReconcilePorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._workers: dict[str, VmWorker] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self.on_change: Callable[[str], None] = lambda uuid: None

    def start(self) -> None:
        """Start the loop. The hypervisor backend must be open."""
        for work in (self._watch_state(), self._watch_events(), self._resync_periodically()):
            self._tasks.append(spawn(work, name="reconcile", on_failure=self._on_failure))

    def cancel(self) -> None:
        """Stop observing and reporting at once. `close` must follow."""
        for task in self._tasks:
            task.cancel()
        for worker in self._workers.values():
            worker.cancel()

    async def close(self) -> None:
        """Stop between steps. Guests are not touched."""
        await cancel_all(*self._tasks)
        await asyncio.gather(*(worker.close() for worker in self._workers.values()))
        self._workers.clear()

    async def _watch_state(self) -> None:
        local_vms = LocalVms(self._ports.node)
        permits_in_sync = False
        subnet = subnet_of(self._ports.state(), self._ports.node)
        async for _ in self._ports.watch():
            changes = local_vms.refresh(self._ports.state())
            updated = [change.new for change in changes if change.new is not None]
            try:
                sync_permits(
                    self._ports.permits,
                    local_vms.vms,
                    updated if permits_in_sync else local_vms.vms.values(),
                    self._ports.fencing.start_blocker,
                )
                permits_in_sync = True
            except BlixardError as error:
                permits_in_sync = False
                _log.error("failed to update run permits", error=str(error))
            for uuid, old, new in changes:
                # Wake only for a new revision. A status report leaves the revision unchanged, and
                # needs no wake-up because the VM's own worker has just made it.
                if new is not None and (old is None or old.revision != new.revision):
                    self._wake_or_create_worker(uuid)
            for uuid, _old, new in changes:
                if new is None and (worker := self._workers.pop(uuid, None)) is not None:
                    await worker.close()
            if (new_subnet := subnet_of(self._ports.state(), self._ports.node)) != subnet:
                subnet = new_subnet
                self._wake_all()  # VMs on the nat network may need new addresses.

    def wake(self, uuid: str, *, urgent: bool = False) -> None:
        """Wake the worker of a VM, if the VM has one. See `VmWorker.wake`."""
        if uuid in self._workers:
            self._workers[uuid].wake(urgent=urgent)

    async def find_lost_disks(self, uuid: str) -> None:
        """Record the lost disks of a local VM now, instead of at the next periodic check."""
        if uuid in self._workers:
            await self._workers[uuid].find_lost_disks()

    def _wake_or_create_worker(self, uuid: str) -> None:
        worker = self._workers.get(uuid)
        if worker is None:
            worker = self._workers[uuid] = VmWorker(uuid, self._ports, on_failure=self._on_failure)
        worker.wake()

    async def _watch_events(self) -> None:
        await self._log_orphaned_domains()
        while True:
            try:
                async for event in self._ports.backend.events():
                    if event.resync:
                        self._wake_all()
                        continue
                    self.on_change(event.uuid)
                    self.wake(event.uuid)
                return
            except BlixardError as error:
                _log.error("hypervisor event stream was interrupted", error=str(error))
            await asyncio.sleep(EVENTS_RETRY_SECONDS)
            self._wake_all()  # Events may have been missed.

    def _wake_all(self) -> None:
        _log.info("resynchronizing all VMs")
        for worker in self._workers.values():
            worker.wake(urgent=True)

    async def _resync_periodically(self) -> None:
        while True:
            await asyncio.sleep(RESYNC_SECONDS)
            for worker in self._workers.values():
                worker.wake()

    async def _log_orphaned_domains(self) -> None:
        known = self._ports.state().vms
        try:
            domains = await self._ports.backend.observe_all()
        except BlixardError as error:
            _log.warning("failed to check for orphaned domains", error=str(error))
            return
        for domain in domains:
            if domain.uuid not in known:
                _log.warning("ignoring a Blixard domain that has no VM record", uuid=domain.uuid)
