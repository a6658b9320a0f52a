"""Rules for old disks: the files that a VM left on its previous node in a failover.

The node moves those files out of the VM's paths ("sets them aside"). Old disks are kept until an
operator deletes them. Their records outlive the VM and the node's membership, because a node that
joins again still has the files.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_recovery import (
    DeleteOldDisk,
    OldDiskOrigin,
    OldDiskRecord,
    OldDiskState,
    ReportOldDisk,
    ReportSplitBrain,
)
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Resource
from blixard.state.cluster import ClusterState
from blixard.state.indexes.on_demand import awaited_roots, occupied_uuids
from blixard.state.liveness import unreachable_since
from blixard.state.outcome import Refused
from blixard.state.pools.disks import disks_of
from blixard.state.replay_levels import (
    ACTIVITIES_LEVEL,
    OLD_DISK_RETURN_LEVEL,
    SHARED_SPLIT_BRAIN_LEVEL,
)
from blixard.state.replication.old_disk_contents import ROOT, disk_name
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.verification import lasting_verdict

RuleResult = tuple[ClusterState, str]
ID_CHARACTERS = 8


def record_old_disk(
    state: ClusterState, vm: VmRecord, node: str, volumes: Iterable[str]
) -> ClusterState:
    """Return the state in which `node` must set aside its files of the VM and of the volumes.

    :param volumes: the names of the volumes.
    """
    names = {state.volumes[name].uuid: name for name in sorted(volumes)}
    if vm.root_epoch is not UNSET and (root := awaited_roots(state.old_disks).get((vm.uuid, node))):
        # The VM's paths still hold the former root disk, for which two records would compete.
        return _put(state, _with_volumes(state, root, names))
    if node == vm.node and (unused := state.old_disks.get(vm.returning_to)) is not None:
        # The VM leaves before its return is complete, so the node may have put back only some
        # files. Setting them aside under the same ID makes the old disk whole again. The node has
        # not begun while other files still occupy the VM's paths.
        has_begun = not old_files_blocker(state, vm, node)
        return (
            _put(state, replace(_with_volumes(state, unused, names), paths=()))
            if has_begun
            else state
        )
    key = f"{vm.uuid} {node} {vm.permit_epoch} {state.clock_ms}"
    while (key := hashlib.sha256(key.encode()).hexdigest()[:ID_CHARACTERS]) in state.old_disks:
        pass
    record = OldDiskRecord(
        id=key,
        vm=vm.uuid,
        name=vm.name,
        node=node,
        at_ms=state.clock_ms,
        volumes={uuid: f"replaced-{uuid}" for uuid in _replaced_volumes(state, vm)} | names,
        tenant=vm.tenant,
        origin=_origin(state, vm) if state.level >= OLD_DISK_RETURN_LEVEL else UNSET,
    )
    return _put(state, record)


def _replaced_volumes(state: ClusterState, vm: VmRecord) -> tuple[str, ...]:
    """Return the UUIDs of the volumes that a restore has yet to delete on the VM's node."""
    if state.level < ACTIVITIES_LEVEL or not vm.restoring or vm.restoring.host_is_off:
        return ()
    return vm.restoring.volumes


def _with_volumes(
    state: ClusterState, old_disk: OldDiskRecord, names: dict[str, str]
) -> OldDiskRecord:
    """Add to a former root disk the volumes that its VM leaves on the same node."""
    if not (names and old_disk.origin and old_disk.is_root_only):
        return old_disk
    locations = {name: state.volumes[name].location for name in names.values()}
    pools = {name: place.pool for name, place in locations.items() if not place.is_shared}
    origin = replace(old_disk.origin, pools=old_disk.origin.pools | pools, is_root_only=UNSET)
    return replace(old_disk, volumes=names, origin=origin, deleting=False, data_lost=UNSET)


def _origin(state: ClusterState, vm: VmRecord) -> OldDiskOrigin:
    data_at_ms = unreachable_since(state, vm.node) or state.clock_ms
    # A replica is never newer than its source, whatever the clocks of the nodes say.
    data_at_ms = max(data_at_ms, 0, *(replica.taken_at_ms for replica in vm.kept_standbys))
    is_partial = state.level >= ACTIVITIES_LEVEL and vm_activities.has_partial_disks(state, vm)
    # The node may have the backup's volumes, but still the root disk from before the restore.
    may_be_mixed = vm.restoring and vm.restoring.backup and _replaced_volumes(state, vm)
    return OldDiskOrigin(
        data_at_ms=vm.recovery.copy_at_ms if vm.recovery and vm.recovering else data_at_ms,
        pools={
            disk.ref.volume: disk.location.pool
            for disk in disks_of(state, vm)
            if not disk.location.is_shared
        },
        image_sha256=vm.image_sha256,
        disk_bytes=vm.disk_bytes,
        is_damaged=is_partial or bool(may_be_mixed or known_damage(vm)),
        verification=lasting_verdict(vm, "the VM left the disks before they were verified"),
    )


def after_return(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Return the state in which the old disk has only the volumes that the VM did not take."""
    if (old_disk := state.old_disks.get(vm.returning_to)) is None:
        return state
    taken = {ROOT, *(disk.volume for disk in vm.spec.disks)}
    if paths := tuple(path for path in old_disk.paths if disk_name(path) not in taken):
        return _put(state, replace(old_disk, paths=paths, volumes={}, split_brain_at_ms=UNSET))
    if vm.deleting:  # The deletion continues even if the node could not put the files back.
        return _put(state, replace(old_disk, deleting=True))
    return _without_record(state, old_disk)


def old_files_blocker(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Return a reason if old files on `node` still occupy the VM's paths, or else ''."""
    occupied = occupied_uuids(state.old_disks).get(node)
    volumes = (state.volumes[disk.volume].uuid for disk in vm.spec.disks)
    if occupied and (vm.uuid in occupied or any(uuid in occupied for uuid in volumes)):
        return (
            f"node {node} has not set aside the old disks of VM {vm.name} yet: the node "
            "does so automatically when it is reachable again"
        )
    return ""


def has_awaited_old_disk(state: ClusterState, uuid: str, node: str) -> bool:
    """Return whether `node` has yet to set aside its files of a VM."""
    return uuid in occupied_uuids(state.old_disks).get(node, ())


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
        if _is_split_brain_on_shared_disks(state, old_disk):
            return _put(state, replace(old_disk, has_no_files=True)), old_disk.id
        return _without_record(state, old_disk), old_disk.id
    return _put(state, replace(old_disk, paths=body.paths, size_bytes=body.size_bytes)), old_disk.id


def _is_split_brain_on_shared_disks(state: ClusterState, old_disk: OldDiskRecord) -> bool:
    if state.level < SHARED_SPLIT_BRAIN_LEVEL or old_disk.deleting or old_disk.paths:
        return False
    is_all_shared = old_disk.origin and not old_disk.origin.pools
    return bool(old_disk.split_brain_at_ms and is_all_shared) and old_disk.vm in state.vms


def delete(state: ClusterState, command: c.Command, body: DeleteOldDisk) -> RuleResult:
    """Mark an old disk for deletion. If its node has left the cluster, only remove the record."""
    old_disk = _require_old_disk(state, body.id)
    if old_disk.node not in state.nodes or old_disk.has_no_files:
        return _without_record(state, old_disk), old_disk.id
    vm = state.vms.get(old_disk.vm)
    if vm is not None and old_disk.id in vm_activities.reserved([vm], Resource.OLD_DISK):
        why = f"VM {vm.name} is returning to old disk {old_disk.id}"
        raise Refused(Code.FAILED_PRECONDITION, why, field="id")
    data_lost = body.data_lost or old_disk.data_lost
    return _put(state, replace(old_disk, deleting=True, data_lost=data_lost)), old_disk.id


def audit_resource(before: ClusterState, body: DeleteOldDisk) -> str:
    """Return the resource name for the audit log."""
    old_disk = before.old_disks.get(body.id)
    return f"old-disk/{body.id}" if old_disk is None else f"vm/{old_disk.name}"


def audit_fields(before: ClusterState, command: c.Command, body: DeleteOldDisk) -> tuple[str, ...]:
    """Return the audit fields: the old disk's ID and node, and any override."""
    old_disk = before.old_disks.get(body.id)
    return (
        f"old_disk={body.id}",
        *(() if old_disk is None else (f"node={old_disk.node}",)),
        *(("data_lost",) if body.data_lost else ()),
    )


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
