"""Moves disks between storage pools. See `blixard.state.disk_moves` for the protocol.

A VM's worker moves the VM's disks, and a volume's worker moves a detached volume.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import structlog
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.bulk.budget import JobKind
from blixard.hypervisor.contract.pools import DiskMove
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.pools import BeginDiskMove, EndDiskMove, ForgetObsoleteDisk
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.pools.foreign_snapshots import refuse_foreign_snapshots
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.domain import build_overlay
from blixard.reconcile.vm.pool_files import disk_exists, relocate_snapshots, remove_copy
from blixard.reconcile.vm.snapshots import TRANSIENT_CODES
from blixard.reconcile.vm.takeover import FailoverFiles
from blixard.state.disk_moves import move_blocker
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.disks import StoredDisk, find_disk, is_shared
from blixard.state.vm.lost_disks import needs_base_image

_log = structlog.get_logger(__name__)

MOVES_MAX = 2
"""How many disks a node copies at a time."""
WAIT_SECONDS = 5.0
"""How often a move that cannot begin is considered again."""
RETRY_SECONDS = 600.0
"""How long a move waits after a failure that is likely to recur, such as a full pool."""
PROGRESS_SECONDS = 2.0


def has_work(disk: StoredDisk) -> bool:
    """Return whether a disk has to move, or a move has left an obsolete copy to remove."""
    return disk.location.pool != disk.requested_pool or disk.location.obsolete is not None


async def _ignore(message: str) -> None:
    """Drop a progress message."""


async def _cancel(done: int, total: int) -> bool:
    return False


class DiskMover:
    """Moves the disks of one VM, or one detached volume.

    :param on_progress: receives a status message during a long copy.
    """

    def __init__(
        self, ports: ReconcilePorts, on_progress: Callable[[str], Awaitable[None]] = _ignore
    ) -> None:
        self._ports = ports
        self._on_progress = on_progress
        self._retry_at: dict[tuple[str, str], float] = {}
        self.note = ""  # Why a move cannot begin, if the cluster state does not show that.

    async def settle(self, disks: Sequence[StoredDisk], vm: VmRecord | None) -> bool:
        """End a move that a crash or an error has interrupted. Return whether there was one.

        Call this before any other step, because the guest may have switched to the copy and still
        be paused.
        """
        for disk in disks:
            if disk.location.target is not None:
                await self._ports.read_index()
                if find_disk(self._ports.state(), disk.ref) == disk:
                    await self._copy_and_end(disk, vm, may_start=False)
                return True
        if vm is not None and any(disk.location.obsolete is not None for disk in disks):
            await self._resume(vm)
            await relocate_snapshots(self._ports, vm)
        return False

    async def advance(self, disks: Sequence[StoredDisk], vm: VmRecord | None) -> float | None:
        """Take the next step of a move. If there is a VM, its domain must be up to date.

        Return the seconds until the next call, or None if nothing is left to do.
        """
        pending, self.note = list(filter(has_work, disks)), ""
        for disk in pending:
            if disk.location.obsolete is not None:
                if await self._remove_obsolete(disk, disk.location.obsolete):
                    return 0.0
            elif await self._move(disk, vm):
                return 0.0
        return WAIT_SECONDS if pending else None

    async def _remove_obsolete(self, disk: StoredDisk, pool: str) -> bool:
        ports = self._ports
        record = ports.state().pools.get(pool)
        if not pool or (record is not None and record.spec.includes(ports.node)):
            if await ports.pools.blocker([pool, disk.location.pool]):
                return False
            await ports.read_index()
            if find_disk(ports.state(), disk.ref) != disk:
                return True
            # Remove the obsolete copy only if the disk's current file exists. After a restore of an
            # old cluster state, the copy that is recorded as obsolete can be the disk's only file.
            if not await disk_exists(ports, disk):
                return False
            await remove_copy(ports, disk, pool, is_replaced=True)
        await ports.propose(ForgetObsoleteDisk(disk=disk.ref, turn=disk.location.turn))
        await ports.read_index()
        return True

    def _is_due(self, disk: StoredDisk) -> bool:
        # A new request clears the error, and so ends the delay.
        retry_at = self._retry_at.get((disk.ref.uuid, disk.requested_pool), 0.0)
        return not disk.location.error or time.monotonic() >= retry_at

    def _back_off(self, disk: StoredDisk, failure: BlixardError) -> str:
        """Delay the next attempt to move a disk, and return the error for the disk's status."""
        is_transient = failure.code in TRANSIENT_CODES
        delay = WAIT_SECONDS if is_transient else RETRY_SECONDS
        self._retry_at[disk.ref.uuid, disk.location.target or ""] = time.monotonic() + delay
        if is_transient:
            return failure.message
        due = datetime.now(UTC) + timedelta(seconds=delay)
        return (
            f"{failure.message} (next attempt at {due:%H:%M} UTC; to retry now, request the disk's "
            "current pool and then the new pool again)"
        )

    async def _move(self, disk: StoredDisk, vm: VmRecord | None) -> bool:
        """Move a disk if that is possible now. Return whether the state has changed."""
        ports, target = self._ports, disk.requested_pool
        if not self._is_due(disk) or move_blocker(ports.state(), disk, vm):
            return False
        if await ports.pools.blocker([disk.location.pool, target]):
            return False
        if vm is not None and await in_thread(ports.files(vm.uuid).snapshot_note.exists):
            self.note = "the move is waiting until the snapshots are restored after a migration"
            return False
        path = ports.pools.paths.disk(disk, target)
        # Do not overwrite a file that the state does not list, because that file may be the only
        # copy of a disk.
        if await disk_exists(ports, disk, target):
            self.note = f"the move is waiting because {path} exists: move that file away"
            _log.warning(self.note)
            return False
        if len(ports.pools.moving) >= MOVES_MAX:
            return False
        ports.pools.moving.add(disk.ref.uuid)
        try:
            holder = "" if vm is None else vm.uuid
            begin = BeginDiskMove(disk=disk.ref, turn=disk.location.turn, target=target, vm=holder)
            if (await ports.propose(begin)).code is not None:
                return False
            location = replace(disk.location, target=target, turn=disk.location.turn + 1)
            await ports.read_index()
            await self._update_description(disk, vm)
            await self._copy_and_end(disk._replace(location=location), vm, may_start=True)
        finally:
            ports.pools.moving.discard(disk.ref.uuid)
        return True

    async def _update_description(self, disk: StoredDisk, vm: VmRecord | None) -> None:
        """Record the move with the data, so that a restored state learns of the copy."""
        descriptions = self._ports.descriptions
        with suppress(BlixardError):  # A move is the remedy for a full disk.
            if vm is not None:
                await descriptions.before_vm_change(vm)
            elif volume := self._ports.state().volumes.get(disk.name):
                await descriptions.before_volume_change(volume)

    async def _copy_and_end(
        self, disk: StoredDisk, vm: VmRecord | None, *, may_start: bool
    ) -> None:
        """Run or continue the copy, and commit its result.

        Only the call that follows `BeginDiskMove` may start a copy. A call that resumes an
        interrupted move must not, because a proposal to abandon the move may still be in flight.
        That proposal could be applied after the guest has switched to the new copy, and the state
        would then name the old file.
        """
        ports, target, error = self._ports, disk.location.target or "", ""
        move = self._describe(disk, vm, target, may_start=may_start)
        try:
            if may_start:
                await refuse_foreign_snapshots(ports.backend, ports.pools.paths, [disk], "the move")
            if may_start and vm and not disk.ref.volume:
                await self._prepare_root(vm, target)
            progress = _Progress(ports, disk, vm, self._on_progress)
            async with ports.bulk.job(JobKind.MOVE):
                moved = await ports.backend.move_disk(move, progress.update)
        except BlixardError as failure:
            _log.warning("failed to move a disk", disk=disk.description, error=str(failure))
            error = self._back_off(disk, failure)
            moved = await ports.backend.move_disk(replace(move, may_start=False), _cancel)
        end = EndDiskMove(
            disk=disk.ref, turn=disk.location.turn, moved=moved, error="" if moved else error
        )
        outcome = await ports.propose(end)
        if outcome.code is not None:
            raise BlixardError(Code.CONFLICT, outcome.message)
        if vm is not None:
            await self._resume(vm)
        await ports.read_index()

    async def _prepare_root(self, vm: VmRecord, target: str) -> None:
        ports, state = self._ports, self._ports.state()
        if is_shared(state, target):
            await FailoverFiles(ports).save(vm, target)
        # A VM in an RBD pool can arrive without its base image, which a disk file needs.
        if capabilities_of(state, target).files and not needs_base_image(state, vm):
            await ports.images.fetch_if_missing(vm.image_sha256)

    def _describe(
        self, disk: StoredDisk, vm: VmRecord | None, target: str, *, may_start: bool
    ) -> DiskMove:
        paths, overlay = self._ports.pools.paths, None
        path = str(paths.disk(disk, target))
        if vm is not None and not disk.ref.volume:
            image = self._ports.images.path(vm.image_sha256)
            overlay = replace(build_overlay(vm, paths.files(vm), image), path=path)
        return DiskMove(
            uuid="" if vm is None else vm.uuid,
            source=str(paths.disk(disk)),
            target=path,
            overlay=overlay,
            may_start=may_start,
        )

    async def _resume(self, vm: VmRecord) -> None:
        directory = self._ports.files(vm.uuid).directory
        await self._ports.backend.finish_disk_move(vm.uuid, str(directory))


class _Progress:
    """Reports a copy's progress, and decides whether the copy continues."""

    def __init__(
        self,
        ports: ReconcilePorts,
        disk: StoredDisk,
        vm: VmRecord | None,
        report: Callable[[str], Awaitable[None]],
    ) -> None:
        self._ports = ports
        self._disk = disk
        self._vm = vm
        self._report = report
        self._reported_at = time.monotonic()

    async def update(self, done: int, total: int) -> bool:
        """Report the progress, and return whether the copy should continue.

        The copy ends if the move is cancelled or the VM gets a power request. After a power
        request, the move begins again.
        """
        state, location = self._ports.state(), self._disk.location
        disk = find_disk(state, self._disk.ref)
        if disk is None or disk.deleting or disk.location.turn != location.turn:
            return False
        vm = None if self._vm is None else state.vms.get(self._vm.uuid)
        if disk.requested_pool != location.target or (vm and (vm.deleting or not vm.settled)):
            return False
        if time.monotonic() - self._reported_at >= PROGRESS_SECONDS:
            await self._report(f"copied {100 * done // max(total, 1)} % of the disk")
            self._reported_at = time.monotonic()
        return True
