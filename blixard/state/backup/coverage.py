"""Tracks each VM's latest backups, and finds the schedules that back a VM up.

The stores hold the complete list of backups. The state repeats the end of that list, so that a list
of VMs needs no access to a store.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.backup_coverage import BackupCoverage, RecentBackup
from blixard.model.operation import OperationKind
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import ScheduleRecord
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import BACKUP_COVERAGE_LEVEL, OWNERSHIP_LEVEL
from blixard.state.scope import ScopedState
from blixard.state.tables import vms as vm_table

RECENT_BACKUPS_MAX = 3
"""More than one backup is recorded, so that the deletion of the newest reveals its predecessor."""


def all_schedules(state: ClusterState) -> HashTrieMap[str, ScheduleRecord]:
    """Return the schedules, including those that a tenant's view hides."""
    return state.unfiltered_schedules if isinstance(state, ScopedState) else state.schedules


def active_schedules(state: ClusterState, vm: VmRecord) -> list[str]:
    """Return the sorted names of the schedules, even hidden ones, that back up the VM."""
    schedules = all_schedules(state).values()
    return sorted(found.name for found in schedules if not found.spec.paused and found.covers(vm))


def recent_backups(state: ClusterState, vm: VmRecord) -> tuple[RecentBackup, ...]:
    """Return the VM's latest backups, oldest first."""
    if vm.recent_backups is not UNSET:
        return vm.recent_backups
    # Of the backups from before BACKUP_COVERAGE_LEVEL, only the scheduled ones have a record.
    return _latest(
        RecentBackup(run.backup, all_schedules(state)[run.schedule].spec.store, run.backup_ms)
        for run in state.runs.get(vm.uuid, ())
        if run.backup
    )


def backup_coverage(state: ClusterState, vm: VmRecord) -> BackupCoverage | None:
    """Return the VM's backup status, or None for a VM that no schedule could select."""
    if vm.deleting or vm.drill:
        return None
    backups, names = recent_backups(state, vm), active_schedules(state, vm)
    return BackupCoverage(
        last=backups[-1] if backups else None,
        scheduled=bool(names),
        schedules=tuple(name for name in names if name in state.schedules),
    )


def with_backup(state: ClusterState, uuid: str, backup: RecentBackup) -> ClusterState:
    """Return the state with a VM's completed backup. A backup can be reported twice."""
    if state.level < BACKUP_COVERAGE_LEVEL or (vm := state.vms.get(uuid)) is None:
        return state
    known = recent_backups(state, vm)
    if any(other.id == backup.id for other in known):
        return state
    if state.level >= OWNERSHIP_LEVEL and any(
        (operation.backup, operation.kind) == (backup.id, OperationKind.BACKUP_VM)
        and operation.tenant != vm.owner
        for operation in state.backup_operations.values()
    ):
        return state  # The VM was transferred during its backup.
    return vm_table.put(state, replace(vm, recent_backups=_latest((*known, backup))))


def note_backups(
    state: ClusterState, command: c.Command, body: NoteVmBackups
) -> tuple[ClusterState, str]:
    """Forget the backups that are being deleted. Other actions only produce an audit record."""
    if state.level < BACKUP_COVERAGE_LEVEL or not body.action.startswith("deleted"):
        return state, body.name
    deleted = {(body.store, backup) for backup in body.backups}

    def without_deleted(vm: VmRecord) -> VmRecord | None:
        known = recent_backups(state, vm)
        kept = tuple(backup for backup in known if (backup.store, backup.id) not in deleted)
        return None if kept == known else replace(vm, recent_backups=kept)

    # The command's name does not identify the VM, which may have been renamed since its backups.
    for vm in state.vms.values():
        if changed := without_deleted(vm):
            state = vm_table.put(state, changed)
    for uuid, retained in state.deleted_vms.items():
        if changed := without_deleted(retained.vm):
            table = state.deleted_vms.insert(uuid, replace(retained, vm=changed))
            state = replace(state, deleted_vms=table)
    return state, body.name


def _latest(backups: Iterable[RecentBackup]) -> tuple[RecentBackup, ...]:
    return tuple(sorted(backups, key=lambda backup: backup.at_ms)[-RECENT_BACKUPS_MAX:])
