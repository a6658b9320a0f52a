"""The driver of one node's VMs: woken by changes of the state and by the hypervisor's events.

Each VM has a worker of its own, which looks, plans one step, takes it, and looks again; so a
slow guest holds up no other. Workers of VMs at rest only wait for their bell.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError
from blixard.reconcile.permits import keep
from blixard.reconcile.ports import Ports
from blixard.reconcile.residents import Residents
from blixard.reconcile.worker import Worker
from blixard.state.addresses import subnet_of

_log = structlog.get_logger(__name__)

EVENTS_RETRY_SECONDS = 1.0
LOOK_SECONDS = 60.0
"""How often each VM is looked at whatever happens: libvirt announces no change of a definition's
devices or memory, and nobody announces a QEMU that was stopped by a signal."""


class ReconcileLoop:
    """Runs until closed. `on_failure` hears of a defect in the loop itself.

    `on_change` is told of each domain with which something has happened.
    """

    def __init__(self, ports: Ports, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._workers: dict[str, Worker] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self.on_change: Callable[[str], None] = lambda uuid: None

    def start(self) -> None:
        """Begin; the backend must be open."""
        for work in (self._follow_state(), self._follow_events(), self._look_regularly()):
            self._tasks.append(spawn(work, name="reconcile", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop between steps; guests are left as they are."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.gather(*(worker.close() for worker in self._workers.values()))
        self._workers.clear()

    async def _follow_state(self) -> None:
        ours = Residents(self._ports.node)
        all_kept = False
        subnet = subnet_of(self._ports.state(), self._ports.node)
        async for _ in self._ports.watch():
            changes = ours.catch_up(self._ports.state())
            news = [one.new for one in changes if one.new is not None]
            try:
                keep(self._ports.permits, ours.vms, news if all_kept else ours.vms.values())
                all_kept = True
            except BlixardError as error:
                all_kept = False
                _log.error("not every VM has its permit", error=str(error))
            for uuid, old, new in changes:
                # Not for a report: it is what the VM's own worker has just seen.
                if new is not None and (old is None or old.revision != new.revision):
                    self._ring(uuid)
            for uuid, _old, new in changes:
                if new is None and (worker := self._workers.pop(uuid, None)) is not None:
                    await worker.close()
            if (told := subnet_of(self._ports.state(), self._ports.node)) != subnet:
                subnet = told
                self._ring_all()  # those on it can have other addresses now

    def ring(self, uuid: str) -> None:
        """Look at a VM again, if it is one that is worked on."""
        if uuid in self._workers:
            self._workers[uuid].ring()

    def _ring(self, uuid: str) -> None:
        worker = self._workers.get(uuid)
        if worker is None:
            worker = self._workers[uuid] = Worker(uuid, self._ports, on_failure=self._on_failure)
        worker.ring()

    async def _follow_events(self) -> None:
        await self._tell_strays()
        while True:
            try:
                async for event in self._ports.backend.events():
                    if event.resync:
                        self._ring_all()
                        continue
                    self.on_change(event.uuid)
                    if event.uuid in self._workers:
                        self._workers[event.uuid].ring()
                return
            except BlixardError as error:
                _log.error("the hypervisor's events were interrupted", error=str(error))
            await asyncio.sleep(EVENTS_RETRY_SECONDS)
            self._ring_all()  # some may have been missed

    def _ring_all(self) -> None:
        _log.info("looking at all VMs again")
        for worker in self._workers.values():
            worker.ring(urgent=True)

    async def _look_regularly(self) -> None:
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            for worker in self._workers.values():
                worker.ring()

    async def _tell_strays(self) -> None:
        known = self._ports.state().vms
        try:
            seen = await self._ports.backend.observe_all()
        except BlixardError as error:
            _log.warning("cannot look for VMs without a record", error=str(error))
            return
        for stray in seen:
            if stray.uuid not in known:
                _log.warning("a VM of ours without a record is left alone", uuid=stray.uuid)
