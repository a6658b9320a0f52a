"""Decides when a VM's replicas are updated, and when updates are reported to the cluster. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import UNSET

from blixard.model.errors import BlixardError, Reason
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import (
    DAMAGED,
    ReplicaAdvance,
    ReplicaFault,
    StandbyRecord,
)
from blixard.model.vm import VmState
from blixard.scheduler.faults import can_send_last_changes
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.images.sources import source_nodes_of
from blixard.state.pools.disks import node_blocker
from blixard.state.vm.disk_damage import known_damage

RETRY_SECONDS = (0.5, 2.0, 5.0, 15.0, 60.0)
"""The delay after the first failure, the second, and so on; at most one replication interval."""

FAILOVER_START_SECONDS = 30
"""How long a node postpones creating new replicas while a failed-over VM is still starting."""

BATCH_SECONDS_MAX = 20.0
"""The longest time for which a new checkpoint waits to be reported with those of other VMs."""


def is_starting_after_failover(vm: VmRecord, now_ms: int) -> bool:
    """Return whether a VM has just failed over, and its node has not finished starting it."""
    if vm.recovery is UNSET or vm.settled:
        return False
    return now_ms - vm.recovery.at_ms < FAILOVER_START_SECONDS * 1000


_FAULTS: Mapping[str, ReplicaFault] = {
    Reason.REPLICA_DAMAGED: ReplicaFault.DAMAGED,
    Reason.NODE_FULL: ReplicaFault.FULL,
}
_SUSPENDING = (Activity.STREAMING, Activity.VERIFICATION)
"""The activities that delay the updates of replicas, but not the choice of their nodes."""


def is_replication_paused(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM's replication is paused.

    Replication pauses while the disks are being created, replaced, moved or deleted. In a handover,
    it continues only for the last changes.
    """
    ignoring = (
        (*_SUSPENDING, Activity.HANDOVER) if can_send_last_changes(state, vm) else _SUSPENDING
    )
    return (
        vm.report.state is VmState.CREATING
        or vm.clone_target is not UNSET
        or bool(vm_activities.wait_reason(state, vm, Action.REPLICATE, ignoring=ignoring))
        or bool(node_blocker(state, vm, vm.node))
    )


def is_current(vm: VmRecord, replica: StandbyRecord) -> bool:
    """Return whether a stopped VM's replica needs no update until the VM changes or starts.

    `vm.rest` is a token that stays the same while the VM stays off and unchanged, and is '' while
    the guest is on. `replica.at_rest` is the value of that token at the replica's last update.
    """
    return bool(replica.at_rest) and replica.at_rest == vm.rest


def is_update_suspended(state: ClusterState, vm: VmRecord, replica: StandbyRecord) -> bool:
    """Return whether updates of a replica are suspended.

    Updates are suspended in three cases: the replica is current; the VM's disks are damaged or not
    verified yet, so an update could copy damage; or the VM's node or the replica node still lacks
    the base image.
    """
    has_to_wait = known_damage(vm) or vm_activities.wait_reason(
        state, vm, Action.REPLICATE, only=_SUSPENDING
    )
    return is_current(vm, replica) or bool(has_to_wait) or lacks_image(state, vm, replica.node)


def replica_error_after(replica: StandbyRecord, failure: BlixardError) -> tuple[str, ReplicaFault]:
    """Return the error and the fault to record for a replica after a failed update.

    An error that reports damage stays visible until the replica is rebuilt.
    """
    message, fault = failure.message, _FAULTS.get(failure.reason, ReplicaFault.OTHER)
    if replica.is_damaged and fault is ReplicaFault.OTHER:
        message, fault = f"{DAMAGED}, and has not been rebuilt yet: {message}", ReplicaFault.DAMAGED
    return message, fault


def lacks_image(state: ClusterState, vm: VmRecord, replica_node: str) -> bool:
    """Return whether the replica node still has to fetch the root disk's base image."""
    return bool(vm.image) and replica_node not in source_nodes_of(state, vm.image_sha256)


def replicated_volumes(state: ClusterState, vm: VmRecord) -> tuple[str, ...]:
    """Return the sorted UUIDs of the volumes that a replica must contain."""
    volumes = (state.volumes.get(disk.volume) for disk in vm.spec.disks if disk.is_replicated)
    return tuple(sorted(volume.uuid for volume in volumes if volume is not None))


def update_trigger(vm: VmRecord) -> tuple[object, ...]:
    """Return a value whose change triggers a replica update before the interval has passed."""
    return vm.permit_epoch, vm.rest, vm.power_generation, vm.disk_bytes, vm.spec.disks


def is_report_urgent(reported: Sequence[StandbyRecord], current: Sequence[StandbyRecord]) -> bool:
    """Return whether a change to the replicas must be reported at once.

    A change is not urgent if it affects only the age or the error of a replica.
    """

    def significant_fields(replica: StandbyRecord) -> tuple[object, ...]:
        return (
            replica.node,
            replica.is_whole,
            replica.epoch,
            replica.at_rest,
            replica.volumes,
            replica.remaining_bytes,
        )

    return set(map(significant_fields, reported)) != set(map(significant_fields, current))


def as_advances(vm: VmRecord, current: Sequence[StandbyRecord]) -> list[ReplicaAdvance]:
    """Return the replicas' changes if they are only newer checkpoints, and otherwise []."""
    if is_report_urgent(vm.kept_standbys, current):
        return []
    advances = []
    for replica in current:
        if (reported := vm.standby_on(replica.node)) is None or reported == replica:
            continue
        advance = ReplicaAdvance(
            uuid=vm.uuid,
            epoch=vm.permit_epoch,
            node=replica.node,
            old_checkpoint=reported.checkpoint,
            checkpoint=replica.checkpoint,
            taken_at_ms=replica.taken_at_ms,
            size_bytes=replica.size_bytes,
            ages=replica.ages,
        )
        if not reported.is_whole or advance.applied_to(reported) != replica:
            return []
        advances.append(advance)
    return advances


def batch_seconds(vm: VmRecord, now_ms: int) -> float:
    """Return how long the VM's advances may wait for a batch.

    The recorded lag grows meanwhile. The wait therefore takes only a quarter of the time that is
    left until a replica would count as late, or as too old for an automatic failover.
    """
    protect = vm.spec.protect
    oldest_ms = min(replica.taken_at_ms for replica in vm.kept_standbys if replica.is_whole)
    limit_seconds = min(vm.spec.allowed_loss_seconds, protect.late_after_seconds)
    left_seconds = max(limit_seconds - (now_ms - oldest_ms) / 1000, 0)
    return min(left_seconds / 4, protect.every_seconds / 3, BATCH_SECONDS_MAX)


def retry_seconds(failures: int) -> float:
    """Return the delay after that many consecutive failures."""
    return RETRY_SECONDS[min(failures, len(RETRY_SECONDS)) - 1]
