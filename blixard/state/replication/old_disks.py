"""Rules for old disks: the files that a VM left on its previous node in a failover.

The node moves those files out of the VM's paths ("sets them aside"). Old disks are kept until an
operator deletes them. Their records outlive the VM and the node's membership, because a node that
joins again still has the files.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_recovery import (
    DeleteOldDisk,
    OldDiskRecord,
    OldDiskState,
    ReportOldDisk,
    ReportSplitBrain,
)
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

RuleResult = tuple[ClusterState, str]
ID_CHARACTERS = 8


def record_old_disk(
    state: ClusterState, vm: VmRecord, node: str, volumes: Iterable[str]
) -> ClusterState:
    """Return the state in which `node` must set aside its files of the VM and of the volumes.

    :param volumes: the names of the volumes.
    """
    key = f"{vm.uuid} {node} {vm.permit_epoch} {state.clock_ms}"
    while (key := hashlib.sha256(key.encode()).hexdigest()[:ID_CHARACTERS]) in state.old_disks:
        pass
    record = OldDiskRecord(
        id=key,
        vm=vm.uuid,
        name=vm.name,
        node=node,
        at_ms=state.clock_ms,
        volumes={state.volumes[name].uuid: name for name in sorted(volumes)},
        tenant=vm.tenant,
    )
    return _put(state, record)


def old_files_blocker(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Return a reason if old files on `node` still occupy the VM's paths, or else ''."""
    for old_disk in state.old_disks.values():
        if old_disk.node == node and old_disk.awaited:
            volumes = (state.volumes[disk.volume].uuid for disk in vm.spec.disks)
            if old_disk.vm == vm.uuid or any(uuid in old_disk.volumes for uuid in volumes):
                return (
                    f"node {node} has not set aside the old disks of VM {vm.name} yet: the node "
                    "does so automatically when it is reachable again"
                )
    return ""


def newest_old_disk(state: ClusterState, uuid: str, node: str) -> OldDiskRecord | None:
    """Return the last old disk that a VM left on `node`, unless it is being deleted."""
    found = (
        old_disk
        for old_disk in state.old_disks.values()
        if (old_disk.vm, old_disk.node) == (uuid, node) and not old_disk.deleting
    )
    return max(found, key=lambda old_disk: old_disk.at_ms, default=None)


def state_of(state: ClusterState, old_disk: OldDiskRecord) -> OldDiskState:
    """Return the old disk's state as the API reports it."""
    if old_disk.node not in state.nodes:
        return OldDiskState.REMOVED
    if old_disk.deleting:
        return OldDiskState.DELETING
    return OldDiskState.AWAITED if old_disk.awaited else OldDiskState.KEPT


def disks_using_space(state: ClusterState) -> list[OldDiskRecord]:
    """Return the old disks that use, or may use, space on a node of the cluster."""
    return [old_disk for old_disk in state.old_disks.values() if old_disk.node in state.nodes]


def check_proposer(
    state: ClusterState, command: c.Command, body: ReportOldDisk | ReportSplitBrain
) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED for an old disk on another node.
    """
    if _require_old_disk(state, body.id).node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node may report only its own files")


def report(state: ClusterState, command: c.Command, body: ReportOldDisk) -> RuleResult:
    """Record the files that the node keeps. If no files remain, remove the record."""
    old_disk = _require_old_disk(state, body.id)
    if not body.paths:
        return _without_record(state, old_disk), old_disk.id
    return _put(state, replace(old_disk, paths=body.paths, size_bytes=body.size_bytes)), old_disk.id


def delete(state: ClusterState, command: c.Command, body: DeleteOldDisk) -> RuleResult:
    """Mark an old disk for deletion. If its node has left the cluster, only remove the record."""
    old_disk = _require_old_disk(state, body.id)
    if old_disk.node not in state.nodes:
        return _without_record(state, old_disk), old_disk.id
    return _put(state, replace(old_disk, deleting=True)), old_disk.id


def audit_resource(before: ClusterState, body: DeleteOldDisk) -> str:
    """Return the resource name for the audit log."""
    old_disk = before.old_disks.get(body.id)
    return f"old-disk/{body.id}" if old_disk is None else f"vm/{old_disk.name}"


def audit_fields(before: ClusterState, command: c.Command, body: DeleteOldDisk) -> tuple[str, ...]:
    """Return the audit fields: the old disk's ID and node."""
    old_disk = before.old_disks.get(body.id)
    return (f"old_disk={body.id}", *(() if old_disk is None else (f"node={old_disk.node}",)))


def _put(state: ClusterState, old_disk: OldDiskRecord) -> ClusterState:
    return replace(state, old_disks=state.old_disks.insert(old_disk.id, old_disk))


def _without_record(state: ClusterState, old_disk: OldDiskRecord) -> ClusterState:
    return replace(state, old_disks=state.old_disks.remove(old_disk.id))


def _require_old_disk(state: ClusterState, key: str) -> OldDiskRecord:
    old_disk = state.old_disks.get(key)
    if old_disk is None:
        raise Refused(
            Code.NOT_FOUND,
            f"there is no old disk {key}",
            field="id",
            reason=Reason.OLD_DISK_NOT_FOUND,
        )
    return old_disk
