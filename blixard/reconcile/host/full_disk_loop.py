"""Finds the guests that a disk error has paused, and resumes them once a full disk has space."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.reconcile.host.health_loop import data_disk_problem, is_full
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.permits import require_permit
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.pools.disks import disks_of

_log = structlog.get_logger(__name__)

INTERVAL_SECONDS = 2.0
RETRY_SECONDS = (5.0, 20.0, 80.0, 300.0)
"""The minimum pause after the first resume of a guest, the second, and so on.

A quota or a full thin volume can refuse writes although the file system reports free space.
"""


class _Attempts(NamedTuple):
    resumes: int = 0
    retry_at: float = 0.0


def _is_paused_unasked(vm: VmRecord) -> bool:
    return vm.power is Power.RUNNING and vm.state is VmState.PAUSED


class FullDiskLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self, ports: ReconcilePorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None
        self._disk_errors: set[str] = set()
        self._attempts: dict[str, _Attempts] = {}

    def start(self) -> None:
        """Start the loop. The hypervisor backend must be open."""
        self._task = spawn_restarting(self._run, name="full disks", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_and_wait(self._task)

    def disk_errors(self) -> tuple[str, ...]:
        """Return the sorted UUIDs of the guests that are paused by an error of their own disks."""
        return tuple(sorted(self._disk_errors))

    async def _run(self) -> None:
        ports = self._ports
        paused = LocalVms(ports.node, _is_paused_unasked)
        async for _ in ports.watch(lambda: (ports.state().vms,)):
            paused.refresh(ports.state())
            while paused.vms:
                await asyncio.sleep(INTERVAL_SECONDS)
                paused.refresh(ports.state())
                self._disk_errors.intersection_update(paused.vms)
                for vm in paused.vms.values():
                    try:
                        await self._examine(vm)
                    except BlixardError as error:
                        _log.debug("failed to resume a guest", vm=vm.name, error=str(error))

    async def _examine(self, vm: VmRecord) -> None:
        observed = await self._ports.backend.observe(vm.uuid)
        # A guest also pauses while its streamed image or the source of its live copy is
        # unavailable, which is no fault of a disk.
        if observed is None or not (
            observed.is_out_of_space
            or (observed.has_disk_error and not (observed.streaming or vm.live_copy))
        ):
            self._disk_errors.discard(vm.uuid)
            return
        self._disk_errors.add(vm.uuid)
        now = asyncio.get_running_loop().time()
        self._attempts = {
            uuid: attempts
            for uuid, attempts in self._attempts.items()
            if now < attempts.retry_at + RETRY_SECONDS[-1]
        }
        resumes, retry_at = self._attempts.get(vm.uuid, _Attempts())
        is_due = observed.is_out_of_space and now >= retry_at
        if is_due and await self._has_space(vm) and await self._resume(vm):
            _log.warning("resumed a guest, because its disk has space again", vm=vm.name)
            pause = RETRY_SECONDS[min(resumes, len(RETRY_SECONDS) - 1)]
            self._attempts[vm.uuid] = _Attempts(resumes + 1, now + pause)

    async def _has_space(self, vm: VmRecord) -> bool:
        ports, state = self._ports, self._ports.state()
        for name in {disk.location.pool for disk in disks_of(state, vm)}:
            if (pool := state.pools.get(name)) is None:
                directory = ports.files(vm.uuid).directory
                if await in_thread(partial(data_disk_problem, directory, was_full=True)):
                    return False
            elif (report := pool.reports.get(ports.node)) is None or is_full(
                *await ports.pools.probe(pool, report.token), was_full=True
            ):
                return False
        return True

    async def _resume(self, vm: VmRecord) -> bool:
        """Resume the guest, unless the VM is busy or has changed. Return whether it was resumed."""
        ports, lock = self._ports, self._ports.vm_locks.lock(vm.uuid)
        if lock.locked():
            return False
        async with lock:
            await ports.read_index()  # The VM may have failed over.
            current = ports.state().vms.get(vm.uuid)
            if current is None or current.revision != vm.revision:
                return False
            busy = vm_activities.wait_reason(ports.state(), current, Action.RESUME)
            if busy or ports.fencing.start_blocker(current):
                return False
            require_permit(ports, vm.uuid)
            await ports.backend.resume(vm.uuid)
        return True
