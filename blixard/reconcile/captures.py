"""Marks a VM's disks at each capture, and finds the disks whose markers have gone back in time.

A *capture* is a replication or a backup. See docs/design/recovery.md#rolled-back-disks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from weakref import WeakValueDictionary

import structlog
from msgspec import UNSET

from blixard.model.data_version import DataVersion
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import Body
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.replicated.rollbacks import (
    Captures,
    RecordCaptures,
    ReportRollback,
    Rollback,
)
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.descriptions.writer import Descriptions
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import StoredDisk
from blixard.state.vm import rollbacks
from blixard.state.vm.disk_damage import describe_damage

_log = structlog.get_logger(__name__)


class CaptureMarkers:
    """The markers of one node's disks. Methods raise BlixardError if a pool or a proposal fails."""

    def __init__(
        self,
        node: str,
        state: Callable[[], ClusterState],
        propose: Callable[[Body], Awaitable[Outcome]],
        descriptions: Descriptions,
    ) -> None:
        self._node = node
        self._state = state
        self._propose = propose
        self._store = descriptions.store
        self._position = descriptions.position
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def check(
        self, uuid: str, *, replica_at_ms: int = 0, backups: Iterable[VmBackup] = ()
    ) -> None:
        """Record that a local VM's disks have gone back in time, or that the newer disks are back.

        :param replica_at_ms: the time that a replica node reports for this run permit's replica.
        :param backups: the VM's newest backups in a store.
        """
        state = self._state()
        if (vm := self._local_vm(uuid)) is None:
            return
        disks = rollbacks.markable_disks(state, vm)
        found: Rollback | None = None
        if vm.rollback and (damage := rollbacks.rolled_back_disks(vm)):
            names = {each.volume for each in damage}
            markers = await self._read(d for d in disks.values() if d.ref.volume in names)
            if any(markers.get(name, 0) < vm.rollback.expected_ms for name in names):
                return
        else:
            position, marked = self._position(), rollbacks.marked_disks(state, vm)
            own = [backup for backup in backups if _is_own(state, vm, backup, position)]
            # The state has gone back with the disks, to a time before their first marker.
            if vm.captures is UNSET and any((b.version or position) > position for b in own):
                marked = list(disks.values())
            found = rollbacks.find_rollback(
                vm,
                await self._read(marked),
                replica_at_ms=replica_at_ms,
                backup_at_ms=max((backup.created_at_ms for backup in own), default=0),
            )
        if found != (vm.rollback or None):
            if found:
                _log.error("VM disks have gone back in time", vm=vm.name, disks=found.volumes)
            await self._commit(ReportRollback(uuid, vm.revision, tuple(disks), found))

    async def require_newest(
        self, uuid: str, action: str, *, replica_at_ms: int = 0, backups: Iterable[VmBackup] = ()
    ) -> None:
        """Call `check`, and raise FAILED_PRECONDITION after a rollback.

        :param action: the words that follow "cannot be" in the message.
        """
        await self.check(uuid, replica_at_ms=replica_at_ms, backups=backups)
        if (vm := self._local_vm(uuid)) and (damage := rollbacks.rolled_back_disks(vm)):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"VM {vm.name} cannot be {action}, because {describe_damage(damage)} and a "
                "replica or a backup has newer data: 'blixard status' shows the choices",
            )

    async def mark(self, uuid: str, at_ms: int, *, is_backup: bool = False) -> None:
        """Advance the markers. Call this after `require_newest`, and before the copy is complete.

        A replica's record has the time of its capture, so a replication needs a command only if
        the marked disks have changed.
        """
        async with self._locks.setdefault(uuid, asyncio.Lock()):
            state = self._state()
            if (vm := self._local_vm(uuid)) is None or rollbacks.rolled_back_disks(vm):
                return
            # The clock may have gone back since the recorded captures.
            at_ms = max(at_ms, rollbacks.newest_replica_ms(vm))
            places = rollbacks.markable_disks(state, vm).items()
            disks = tuple([place for place, disk in places if await self._try_advance(disk, at_ms)])
            old, new = vm.captures, Captures(vm.permit_epoch, at_ms, disks)
            if is_backup or old is UNSET or (old.epoch, old.disks) != (new.epoch, new.disks):
                await self._commit(RecordCaptures(uuid, new))

    def _local_vm(self, uuid: str) -> VmRecord | None:
        state = self._state()
        vm = state.vms.get(uuid)
        return vm if vm and vm.node == self._node else None

    async def _read(self, disks: Iterable[StoredDisk]) -> dict[str, int]:
        """Return the markers by volume name. A lost disk or a damaged marker proves nothing."""
        markers = {disk.ref.volume: await self._store.read_marker(_ref(disk)) for disk in disks}
        return {name: at_ms for name, at_ms in markers.items() if at_ms is not None}

    async def _try_advance(self, disk: StoredDisk, at_ms: int) -> bool:
        try:
            await self._store.advance_marker(_ref(disk), at_ms)
        except BlixardError as error:  # A full pool must not prevent a backup.
            _log.warning("failed to write a capture marker", disk=disk.name, error=error.message)
            return False
        return True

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
