"""Lists the recovery points that the state records: a VM's disks, replicas and old disks.

Backups are not in the state. `blixard.services.replication.recovery_points` adds them.
"""

from __future__ import annotations

from msgspec import UNSET

from blixard.model.recovery_point import PointKind, PointVerdict, RecoveryPoint, rank_points
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm_recovery import OldDiskCause, OldDiskRecord
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason, unreachable_since
from blixard.state.replication import former_roots
from blixard.state.replication.last_copies import disks_at_risk_reason, is_being_removed
from blixard.state.replication.old_disk_contents import ROOT, disk_pools
from blixard.state.replication.old_disks import describe_origin
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.lost_disks import lost_disks
from blixard.state.vm.rollbacks import rolled_back_disks
from blixard.state.vm.verification import is_verifying


def recorded_points(state: ClusterState, vm: VmRecord, now_ms: int) -> list[RecoveryPoint]:
    """Return the VM's disks, replicas and old disks, best first."""
    replicas = (
        _replica_point(state, replica)
        for replica in vm.kept_standbys
        # A replica on the VM's own node is being promoted, and is listed as the VM's disks.
        if replica.node != vm.node and (replica.is_whole or replica.is_damaged)
    )
    old_disks = (
        _old_disk_point(state, vm, old_disk)
        for old_disk in state.old_disks.values()
        if old_disk.vm == vm.uuid and old_disk.id != vm.returning_to
        if not is_being_removed(state, old_disk)
        # A failover on a shared pool takes the disks along, and leaves only a domain behind.
        if not (old_disk.has_no_files or (old_disk.awaited and vm.location.is_shared))
    )
    return rank_points((_disks_point(state, vm, now_ms), *replicas, *old_disks))


def _disks_point(state: ClusterState, vm: VmRecord, now_ms: int) -> RecoveryPoint:
    at_ms = unreachable_since(state, vm.node) or now_ms
    if vm.recovering and vm.recovery is not UNSET:
        at_ms = vm.recovery.copy_at_ms
    elif vm.rollback and rolled_back_disks(vm):
        at_ms = vm.rollback.data_at_ms or vm.created_at_ms
    verdict, risk = PointVerdict.UNCHECKED, disks_at_risk_reason(state, vm)
    if known_damage(vm):
        verdict = PointVerdict.DAMAGED
    elif is_verifying(vm):
        verdict = PointVerdict.SOURCE_UNVERIFIED
    # A risk that the verdict does not explain, such as a failed VM, may be a missing file.
    is_missing = bool(lost_disks(vm)) or (bool(risk) and verdict.is_good)
    return RecoveryPoint(
        kind=PointKind.DISKS,
        node=vm.node,
        at_ms=at_ms,
        reachable=not is_missing and not _node_problem(state, vm.node),
        verdict=verdict,
        message=_node_problem(state, vm.node) or risk,
    )


def _replica_point(state: ClusterState, replica: StandbyRecord) -> RecoveryPoint:
    problem = _node_problem(state, replica.node)
    return RecoveryPoint(
        kind=PointKind.REPLICA,
        node=replica.node,
        at_ms=replica.taken_at_ms,
        reachable=not problem,
        verdict=PointVerdict.DAMAGED if replica.is_damaged else PointVerdict.UNCHECKED,
        message=problem or (replica.error if replica.is_damaged else ""),
    )


def _old_disk_point(state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord) -> RecoveryPoint:
    problem = _node_problem(state, old_disk.node)
    problem = problem or former_roots.volumes_blocker(vm, old_disk)
    if not problem and old_disk.awaited:
        problem = f"node {old_disk.node} has not reported its files yet"
    verdict, note = PointVerdict.UNCHECKED, ""
    if old_disk.cause in {OldDiskCause.RESTORE, OldDiskCause.REPLICA}:
        note = describe_origin(old_disk)
    elif old_disk.is_root_only and old_disk.origin and old_disk.origin.image:
        note = f"the former root disk, based on {old_disk.origin.image.key or 'no image'}"
    if not old_disk.awaited and ROOT not in disk_pools(state, old_disk):
        verdict, note = PointVerdict.DAMAGED, "the root disk is missing"
    elif old_disk.is_damaged:
        verdict, note = PointVerdict.DAMAGED, "the disks were damaged when the VM left them"
    return RecoveryPoint(
        kind=PointKind.OLD_DISK,
        id=old_disk.id,
        node=old_disk.node,
        at_ms=old_disk.data_at_ms,
        reachable=not problem,
        verdict=verdict,
        message=problem or note,
    )


def _node_problem(state: ClusterState, node: str) -> str:
    if node not in state.nodes:
        return f"node {node} is not a member of the cluster"
    return unreachable_reason(state, node)


def needs_recovery(state: ClusterState, uuid: str) -> bool:
    """Return whether a VM exists, and its own disks are lost, damaged or unreachable."""
    if (vm := state.vms.get(uuid)) is None or vm.deleting:
        return False
    points = recorded_points(state, vm, state.clock_ms)
    return not any(point.kind is PointKind.DISKS and point.is_usable for point in points)
