"""Ends the retention of this node's deleted VMs and old disks, and removes purged VMs' files."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_all
from blixard.aiokit.wakeup import wait_for_event
from blixard.model.errors import BlixardError
from blixard.model.replicated.deleted_vms import DeletedVmRecord, PurgeDeletedVm, RemoveDeletedVm
from blixard.model.vm_recovery import DeleteOldDisk, OldDiskRecord
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.rules import Cause, must_wait
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.pool_files import remove_disk
from blixard.state.pools.disks import retained_disk
from blixard.state.replication.last_copies import is_needed

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 30.0
"""The longest wait before the clock is read again, or a failed step is retried."""


class RetentionLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes.

    :param now_ms: returns the earliest time that can be the current time, so that one fast clock
        does not shorten a retention.
    """

    def __init__(
        self,
        ports: ReconcilePorts,
        now_ms: Callable[[], int],
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._now_ms = now_ms
        self._on_failure = on_failure
        self._changed = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The hypervisor backend must be open."""
        self._tasks = [
            spawn_restarting(work, name="deleted VMs", on_failure=self._on_failure)
            for work in (self._watch_state, self._run)
        ]

    async def close(self) -> None:
        """Stop between steps. The daemon's next start continues."""
        await cancel_all(*self._tasks)

    async def _watch_state(self) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(
            lambda: (state().deleted_vms, state().old_disks, state().restore_pause)
        ):
            self._changed.set()

    async def _run(self) -> None:
        while True:
            self._changed.clear()
            waits = [
                await self._reconcile(deleted)
                for deleted in self._ports.state().deleted_vms.values()
                if deleted.vm.node == self._ports.node
            ]
            waits += [
                await self._expire(old_disk)
                for old_disk in self._ports.state().old_disks.values()
                if old_disk.node == self._ports.node and old_disk.expires_at_ms
            ]
            await wait_for_event(self._changed, min(waits, default=None))

    async def _reconcile(self, deleted: DeletedVmRecord) -> float:
        """Take the step that is due, and return the seconds until the next check."""
        vm = deleted.vm
        try:
            if deleted.purging:
                await self._remove(deleted)
            elif (remaining_ms := deleted.expires_at_ms - self._now_ms()) > 0:
                return min(remaining_ms / 1000, CHECK_SECONDS)
            elif not must_wait(self._ports.state(), self._ports.node, Cause.EXPIRED):
                # Ask before the proposal too, so that a VM whose data stays can be undeleted.
                data = guest_data.vm_disks(self._ports.pools.paths, vm)
                await self._ports.gate.admit(data, Cause.EXPIRED)
                await self._ports.propose(
                    PurgeDeletedVm(uuid=vm.uuid, expect_revision=vm.revision, expired=True)
                )
        except BlixardError as error:
            _log.warning("failed to purge a deleted VM, retrying", vm=vm.name, error=str(error))
        return CHECK_SECONDS

    async def _expire(self, old_disk: OldDiskRecord) -> float:
        """Request the deletion of an expired old disk, unless its VM may need it."""
        if (remaining_ms := old_disk.expires_at_ms - self._now_ms()) > 0:
            return min(remaining_ms / 1000, CHECK_SECONDS)
        if not (old_disk.deleting or old_disk.awaited or is_needed(self._ports.state(), old_disk)):
            try:
                await self._ports.propose(DeleteOldDisk(id=old_disk.id))
            except BlixardError as error:
                _log.warning("failed to expire an old disk", id=old_disk.id, error=str(error))
        return CHECK_SECONDS

    async def _remove(self, deleted: DeletedVmRecord) -> None:
        ports, vm = self._ports, deleted.vm
        async with ports.vm_locks.lock(vm.uuid):
            # Catch up with the log: after a finished purge, a restore can have reused the UUID.
            await ports.read_index()
            if ports.state().deleted_vms.get(vm.uuid) != deleted:
                return
            await ports.gate.admit(guest_data.vm_files(ports.pools.paths, vm.uuid), Cause.ORDERED)
            await ports.backend.undefine(vm.uuid, str(ports.files(vm.uuid).directory))
            if vm.root_location:
                await remove_disk(ports, retained_disk(deleted))
            await ports.propose(RemoveDeletedVm(uuid=vm.uuid))
