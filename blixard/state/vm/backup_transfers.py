"""Transfers the backups and old disks that a VM has left with a former tenant."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.data_version import UNVERSIONED
from blixard.model.errors import Code
from blixard.model.replicated.backup_transfers import BackupTransfer
from blixard.model.replicated.records import VmRecord
from blixard.model.tenant import stored
from blixard.model.vm_backup import VmBackup
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def with_owner(state: ClusterState, backup: VmBackup) -> VmBackup:
    """Return a backup from a manifest with the tenant that owns the backup now."""
    if backup.cluster_id == state.cluster_id:
        for step in state.backup_transfers.get(backup.uuid, ()):
            if backup.tenant == step.source and (backup.version or UNVERSIONED) <= step.through:
                backup = replace(backup, tenant=step.target)
    return backup


def is_done(state: ClusterState, vm: VmRecord, source: str) -> bool:
    """Return whether an earlier transfer has taken all of the VM's backups from `source`."""
    steps = state.backup_transfers.get(vm.uuid, ())
    return vm.owner != source and any(s.source == source and not s.is_outdated for s in steps)


def leave_with_owner(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Return the state in which the VM's backups and drill results stay with its present tenant."""
    if (history := state.drills.get(vm.uuid)) is not None and not history.tenant:
        history = replace(history, tenant=vm.owner)
        state = replace(state, drills=state.drills.insert(vm.uuid, history))
    if steps := state.backup_transfers.get(vm.uuid):
        steps = tuple(replace(s, is_outdated=True) if s.source == vm.owner else s for s in steps)
        state = replace(state, backup_transfers=state.backup_transfers.insert(vm.uuid, steps))
    return state


def transfer(state: ClusterState, uuid: str, step: BackupTransfer) -> ClusterState:
    """Give a VM's backups, with their drill results, and its old disks to the VM's tenant.

    :raises Refused: FAILED_PRECONDITION while the former tenant takes, restores or drills a backup.
    """
    for operation in sorted(state.backup_operations.values(), key=lambda each: each.id):
        if (operation.vm, operation.tenant) == (uuid, step.source) and not operation.ended:
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"operation {operation.id} of tenant {step.source} is using a backup of the VM: "
                "wait until the operation has ended, or cancel it",
                field="backups_from",
            )
    old_disks, drills = state.old_disks, state.drills
    for disk in state.old_disks.values():
        if (disk.vm, disk.owner) == (uuid, step.source):
            old_disks = old_disks.insert(disk.id, replace(disk, tenant=stored(step.target)))
    if (history := drills.get(uuid)) is not None and history.tenant == step.source:
        drills = drills.insert(uuid, replace(history, tenant=step.target))
    steps = state.backup_transfers.insert(uuid, (*state.backup_transfers.get(uuid, ()), step))
    return replace(state, old_disks=old_disks, drills=drills, backup_transfers=steps)
