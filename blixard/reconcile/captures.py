"""Keeps the age of each disk in its marker, and finds the disks that are older than a copy.

A *capture* is a replication or a backup. See docs/design/recovery.md#rolled-back-disks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from weakref import WeakValueDictionary

import structlog
from msgspec import UNSET, UnsetType

from blixard.model.data_version import DataVersion
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import Body
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.replicated.rollbacks import (
    Ages,
    Captures,
    CopyAges,
    MarkedDisk,
    Marker,
    RecordCaptures,
    ReportRollback,
    ReportUnknownAges,
    Rollback,
)
from blixard.model.vm import Power
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.descriptions.writer import Descriptions
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.pools.disks import StoredDisk
from blixard.state.vm import disk_ages, rollbacks
from blixard.state.vm.disk_damage import describe_damage

_log = structlog.get_logger(__name__)

STORE_WAIT_SECONDS = 30.0
"""How long after the daemon's start a backup store that hangs can delay the start of guests."""


class CaptureMarkers:
    """The markers of one node's disks. Methods raise BlixardError if a pool or a proposal fails."""

    def __init__(
        self,
        node: str,
        state: Callable[[], ClusterState],
        propose: Callable[[Body], Awaitable[Outcome]],
        descriptions: Descriptions,
        now_ms: Callable[[], int],
    ) -> None:
        self._node = node
        self._state = state
        self._propose = propose
        self._store = descriptions.store
        self._position = descriptions.position
        self._now_ms = now_ms
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._store_reads: Collection[asyncio.Task[None]] = ()
        self._store_deadline = 0.0
        self._unchecked_backups: dict[str, tuple[CopyAges, ...]] = {}

    def hold_starts(self, store_reads: Collection[asyncio.Task[None]]) -> None:
        """Let guests start only after these tasks have passed their backups to `note_backups`."""
        self._store_reads = store_reads
        self._store_deadline = asyncio.get_running_loop().time() + STORE_WAIT_SECONDS

    def unrecorded(self, uuid: str, backups: Iterable[VmBackup]) -> list[VmBackup]:
        """Return the backups of a local VM's present disks whose ages the state lacks."""
        if (vm := self._local_vm(uuid)) is None:
            return []
        position = self._position()
        own = (backup for backup in backups if _is_own(self._state(), vm, backup, position))
        if vm.captures is UNSET:  # The state may have gone back to before the first capture.
            return [backup for backup in own if (backup.version or position) > position]
        return [backup for backup in own if backup.created_at_ms > vm.captures.at_ms]

    def note_backups(self, uuid: str, backups: Sequence[CopyAges]) -> None:
        """Add `unrecorded` backups to the VM's checks, until one check has read the markers."""
        if backups:
            self._unchecked_backups[uuid] = (*self._unchecked_backups.get(uuid, ()), *backups)

    async def check(self, uuid: str, *, replica: CopyAges | None = None) -> None:
        """Record that a local VM's disks have gone back in time, or that the newer disks are back.

        Also keeps the replicas that a disk of unknown age would overwrite.

        :param replica: what a replica node reports for this run permit's replica.
        """
        state, backups = self._state(), self._unchecked_backups.get(uuid, ())
        if (vm := self._local_vm(uuid)) is None:
            return
        disks = rollbacks.markable_disks(state, vm)
        found: Rollback | None = None
        if vm.rollback and (damage := rollbacks.rolled_back_disks(vm)):
            names = {each.volume for each in damage}
            ages = await self._read_ages(d for d in disks.values() if d.ref.volume in names)
            by_name = {disk.ref.volume: age_ms for disk, age_ms in ages}
            if any(by_name.get(name, 0) < vm.rollback.age_of_copy(name) for name in names):
                return
        else:
            marked = rollbacks.marked_disks(state, vm)
            if vm.captures is UNSET and backups:
                marked = list(disks.values())
            ages = await self._read_ages(marked)
            found = disk_ages.find_rollback(
                vm, ages, replica=replica, backups=backups, with_ages=upgrade_is_finished(state)
            )
        if found != (vm.rollback or None):
            if found:
                _log.error("VM disks have gone back in time", vm=vm.name, disks=found.volumes)
            await self._commit(ReportRollback(uuid, vm.revision, tuple(disks), found))
        if not found and upgrade_is_finished(state):
            await self._report_unknown_ages(state, vm, [disk for disk, _ in ages])
        if self._unchecked_backups.get(uuid) is backups:
            del self._unchecked_backups[uuid]

    async def _report_unknown_ages(
        self, state: ClusterState, vm: VmRecord, known: Collection[StoredDisk]
    ) -> None:
        """This precedes the new marker, after which nothing shows that the age was unknown."""
        unknown = [
            disk.ref.uuid
            for disk in rollbacks.marked_disks(state, vm)
            if disk not in known and disk_ages.possibly_newer_replicas(vm, [disk.ref.uuid])
            if await self._store.lacks_marker(_ref(disk))
        ]
        if unknown:
            disks = tuple(rollbacks.markable_disks(state, vm))
            await self._commit(ReportUnknownAges(vm.uuid, vm.revision, disks, tuple(unknown)))

    async def require_newest(
        self, uuid: str, action: str, *, replica: CopyAges | None = None
    ) -> None:
        """Call `check`, and raise FAILED_PRECONDITION after a rollback.

        :param action: the words that follow "cannot be" in the message.
        """
        if seconds := self._store_wait_seconds():
            await asyncio.wait(self._store_reads, timeout=seconds)
        await self.check(uuid, replica=replica)
        if (vm := self._local_vm(uuid)) and (damage := rollbacks.rolled_back_disks(vm)):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"VM {vm.name} cannot be {action}, because {describe_damage(damage)} and a "
                "replica or a backup has newer data: 'blixard status' shows the choices",
            )

    async def refresh(self, uuid: str, *, is_off: bool) -> bool:
        """Mark the disks that are new in their place, and those whose guest has run and is off.

        Returns False if that is not possible yet.
        """
        if self._store_wait_seconds() or not upgrade_is_finished(self._state()):
            return False
        async with self._locks.setdefault(uuid, asyncio.Lock()):
            if (vm := self._local_vm(uuid)) is None:
                return False
            # A marker that advanced before the comparison could hide a rollback.
            await self.check(uuid)
            stop, now_ms = disk_ages.stop_of(vm) if is_off else "", self._now_ms()

            def plan(disk: StoredDisk, marker: Marker) -> Marker:
                return disk_ages.after_stop(marker, stop)

            if (marked := await self._write_markers(uuid, now_ms, stop, plan)) and vm.captures:
                await self._record(*marked)
        return True

    async def mark(
        self,
        captured: VmRecord,
        at_ms: int,
        changes: Mapping[str, bool | None],
        previous: Ages | UnsetType,
        *,
        is_backup: bool = False,
    ) -> Ages | UnsetType:
        """Advance the markers of the changed disks, and return the ages for the new copy.

        Call this after `require_newest`, and before the copy is complete.

        :param captured: the VM at the capture.
        :param changes: whether each captured disk differs from the previous copy, by UUID. None
            stands for a disk that was read in full.
        :param previous: the ages in that previous copy.
        """
        is_off = bool(captured.rest) or captured.power is Power.STOPPED
        stop, earlier = disk_ages.stop_of(captured) if is_off else "", previous or {}

        def plan(disk: StoredDisk, marker: Marker) -> Marker:
            uuid = disk.ref.uuid
            return disk_ages.after_capture(
                marker,
                at_ms,
                stop=stop,
                has_stopped=bool(captured.rest),
                has_changed=changes.get(uuid, False),
                previous_ms=earlier.get(uuid, 0),
            )

        async with self._locks.setdefault(captured.uuid, asyncio.Lock()):
            if not upgrade_is_finished(self._state()):
                await self._mark_all(captured.uuid, at_ms, is_backup=is_backup)
                return UNSET
            new_stop = stop if captured.rest else ""
            if not (marked := await self._write_markers(captured.uuid, at_ms, new_stop, plan)):
                return {}
            vm, markers = marked
            ages = {place.uuid: age for place, age in markers.items() if place.uuid in changes}
            for uuid, age_ms in ages.items():
                if changes[uuid] is False:
                    ages[uuid] = min(age_ms, earlier.get(uuid, age_ms))
            await self._record(vm, markers, CopyAges(at_ms, ages) if is_backup else None)
            return ages

    async def _write_markers(
        self,
        uuid: str,
        at_ms: int,
        stop: str,
        plan: Callable[[StoredDisk, Marker], Marker],
    ) -> tuple[VmRecord, dict[MarkedDisk, int]] | None:
        """Return the VM and the known ages of its disks; None if its markers must stay.

        :param at_ms: with `stop`, the marker of a disk whose age is unknown.
        :param plan: returns the next marker of a disk whose age is known.
        """
        state = self._state()
        ages: dict[MarkedDisk, int] = {}
        if (vm := self._local_vm(uuid)) is None or rollbacks.rolled_back_disks(vm):
            return None
        marked = rollbacks.marked_disks(state, vm)
        for place, disk in rollbacks.markable_disks(state, vm).items():
            # Another disk may have left the marker in a place that the record does not list.
            is_comparable = disk in marked or not (vm.captures or vm.has_copy)
            try:
                old = await self._store.read_marker(_ref(disk))
                if old and is_comparable:
                    new = plan(disk, old)
                else:
                    known_ms = disk_ages.age_of_copies(vm, place.uuid)
                    new = Marker(max(at_ms, known_ms + 1, old.age_ms + 1 if old else 0), stop)
                if new == old or await self._store.advance_marker(_ref(disk), new):
                    ages[place] = new.age_ms
                    if old is None and disk in marked:
                        _log.warning("disk age unknown: no marker", vm=vm.name, disk=disk.name)
            except BlixardError as error:  # A full pool must not prevent a backup.
                _log.warning("failed to mark a disk", disk=disk.name, error=error.message)
        return vm, ages

    async def _record(
        self, vm: VmRecord, places: Collection[MarkedDisk], backup: CopyAges | None = None
    ) -> None:
        """Commit the marked disks if they have changed. A replica's record has its own ages."""
        new = disk_ages.next_captures(self._state(), vm, places, backup)
        if new != vm.captures:
            await self._commit(RecordCaptures(vm.uuid, new))

    async def _mark_all(self, uuid: str, at_ms: int, *, is_backup: bool) -> None:
        """Mark all disks with the capture's time, which is the age of a copy that has no ages."""
        state = self._state()
        disks: list[MarkedDisk] = []
        if (vm := self._local_vm(uuid)) is None or rollbacks.rolled_back_disks(vm):
            return
        # The clock may have gone back since the recorded captures.
        at_ms = max(at_ms, rollbacks.newest_replica_ms(vm))
        for place, disk in rollbacks.markable_disks(state, vm).items():
            try:
                if await self._store.advance_marker(_ref(disk), Marker(at_ms)):
                    disks.append(place)
            except BlixardError as error:
                _log.warning("failed to mark a disk", disk=disk.name, error=error.message)
        old, new = vm.captures, Captures(vm.permit_epoch, at_ms, tuple(disks))
        if is_backup or old is UNSET or (old.epoch, old.disks) != (new.epoch, new.disks):
            await self._commit(RecordCaptures(uuid, new))

    def _store_wait_seconds(self) -> float:
        if all(task.done() for task in self._store_reads):
            return 0.0
        return max(self._store_deadline - asyncio.get_running_loop().time(), 0.0)

    def _local_vm(self, uuid: str) -> VmRecord | None:
        state = self._state()
        vm = state.vms.get(uuid)
        return vm if vm and vm.node == self._node else None

    async def _read_ages(self, disks: Iterable[StoredDisk]) -> list[tuple[StoredDisk, int]]:
        """Return the known ages. A lost disk, or a missing or damaged marker, proves nothing."""
        markers = [(disk, await self._store.read_marker(_ref(disk))) for disk in disks]
        return [(disk, marker.age_ms) for disk, marker in markers if marker]

    async def _commit(self, body: Body) -> None:
        if (outcome := await self._propose(body)).code is not None:
            raise BlixardError(Code.CONFLICT, outcome.message)


def _ref(disk: StoredDisk) -> DataRef:
    kind = DataKind.VOLUME if disk.ref.volume else DataKind.VM
    return DataRef(kind, disk.ref.uuid, disk.location.pool)


def _is_own(state: ClusterState, vm: VmRecord, backup: VmBackup, position: DataVersion) -> bool:
    """Return whether the VM's node has taken the backup, so that its clock dates the markers."""
    return (
        (backup.cluster_id, backup.node) == (state.cluster_id, vm.node)
        and backup.version is not UNSET
        and backup.version.incarnation == position.incarnation
        and backup.created_at_ms > vm.created_at_ms
    )
