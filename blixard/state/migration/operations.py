"""Rules for migrations, including the transfer of a VM's run permit.

A VM belongs to one node. A migration changes that node only in `_transfer_to_target`: when the
source reports that the guest has left, or the source's host is known to be fenced. Files
that an operation left on a node must be removed before the VM may migrate there again. The only
other way to change a VM's node is in `blixard.state.failover`.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.

A batch operation migrates several VMs: it drains a node, moves VMs back after a drain, or
rebalances the cluster.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.operation import (
    ENDED,
    MigrationWay,
    OperationRecord,
    OperationState,
    ReplicaPlanRecord,
)
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CLONE_SOURCES, Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.ha import failover as automatic
from blixard.state.legacy_messages import stored_message
from blixard.state.liveness import unreachable_reason
from blixard.state.migration import balancing
from blixard.state.migration import drain as drain_rules
from blixard.state.outcome import Refused
from blixard.state.placement import affinity, cordons
from blixard.state.pools import ceph_clients
from blixard.state.pools import disks as pools
from blixard.state.replay_levels import DATA_PATH_LEVEL, INTEGRITY_LEVEL, ONTO_REPLICA_LEVEL
from blixard.state.replication import replicas as replica_rules
from blixard.state.replication.old_disks import old_files_blocker
from blixard.state.tables import vms as vm_table
from blixard.state.tables.operations import add, leftover_operation, put
from blixard.state.vm import addresses, clone_targets, permits

RuleResult = tuple[ClusterState, str]
_S = OperationState

_IN_FLIGHT_STATES = frozenset({_S.TRANSFERRING, _S.SWITCHING})
"""A transition between these two states does not increase the migration's `turn` counter.

Other transitions increase `turn`, and a command that carries an older `turn` is refused as stale.
The transition to SWITCHING only reports that the guest is paused. If that transition increased
`turn`, the source's report that the guest has left could be refused as stale, and the guest would
stay paused for longer.
"""

_SOURCE, _TARGET = "source", "target"
_TRANSITIONS: Mapping[tuple[OperationState, OperationState], frozenset[str]] = {
    (_S.PREPARING, _S.TRANSFERRING): frozenset({_TARGET}),
    (_S.PREPARING, _S.FAILED): frozenset({_SOURCE, _TARGET}),
    (_S.PREPARING, _S.CANCELLED): frozenset({_SOURCE}),
    (_S.TRANSFERRING, _S.PREPARING): frozenset({_SOURCE}),  # Another attempt.
    (_S.TRANSFERRING, _S.SWITCHING): frozenset({_SOURCE}),
    (_S.TRANSFERRING, _S.COMPLETING): frozenset({_SOURCE}),
    (_S.TRANSFERRING, _S.FAILED): frozenset({_SOURCE}),
    (_S.TRANSFERRING, _S.CANCELLED): frozenset({_SOURCE}),
    (_S.SWITCHING, _S.PREPARING): frozenset({_SOURCE}),
    (_S.SWITCHING, _S.COMPLETING): frozenset({_SOURCE}),
    (_S.SWITCHING, _S.FAILED): frozenset({_SOURCE}),
    (_S.SWITCHING, _S.CANCELLED): frozenset({_SOURCE}),
    (_S.COMPLETING, _S.COMPLETED): frozenset({_TARGET}),
}
"""The nodes that may propose each transition. Source and target may both report progress."""


def begin(state: ClusterState, command: c.Command, body: c.BeginMigration) -> RuleResult:
    """Begin a migration, if the VM has not changed since the proposer's decision."""
    new = body.operation
    vm = permits.require_vm(state, new.vm)
    if vm.revision != body.expect_revision or vm.node != new.source:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    if new.id in state.operations:
        raise Refused(
            Code.CONFLICT, f"operation ID {new.id} is already in use: generate another ID"
        )
    if reason := migration_blocker(state, vm, new.target):
        raise Refused(
            Code.FAILED_PRECONDITION, reason, field="name", reason=vm_activities.error_reason(vm)
        )
    if body.forced is not True:
        pending_vms = affinity.pending_batch_vms(state, new.part_of)
        affinity.check(state, command, vm, new.target, pending_vms)
    new = replace(
        new,
        state=_S.PREPARING,
        epoch=vm.permit_epoch,
        principal=command.principal,
        created_at_ms=state.clock_ms,
        since_ms=state.clock_ms,
        tenant=vm.tenant,
        volumes=tuple(state.volumes[disk.volume].uuid for disk in vm.spec.disks) or UNSET,
    )
    if body.balancing_reason is not UNSET:
        state = balancing.record_migration(state, new, body.balancing_reason)
    if new.part_of is not UNSET:
        state = drain_rules.with_step_running(state, new)
    vm = replace(vm, moving=new.id, revision=vm.revision + 1)
    return vm_table.put(add(state, new), vm), new.id


def migration_blocker(state: ClusterState, vm: VmRecord, target: str) -> str:
    """Return why the VM cannot migrate to `target` now, or ''. Capacity and CPU are not checked."""
    if reason := vm_activities.blocker(
        state, vm, Action.MIGRATE, ignoring=(Activity.CLONING, *CLONE_SOURCES)
    ):
        return reason
    if target not in state.nodes:
        return f"there is no node {target}"
    if target == vm.node:
        return f"VM {vm.name} is already on node {target}"
    if reason := cordons.cordon_message(state, target, vm.name):
        return reason
    if reason := pools.node_blocker(state, vm, target):
        return reason
    if vm.report.state is VmState.CREATING:
        return f"VM {vm.name} has no disk yet: wait until the disk is created"
    if reason := vm_activities.blocker(state, vm, Action.MIGRATE):
        return reason
    if vm.detaching is not UNSET:
        return f"the guest of VM {vm.name} has not released the volumes {', '.join(vm.detaching)}"
    if old := leftover_operation(state, vm.uuid, target):
        return (
            f"node {target} still has files of VM {vm.name} from operation {old}: the node "
            "removes them automatically when it is reachable again"
        )
    return old_files_blocker(state, vm, target)


def check_participant_proposer(
    state: ClusterState, command: c.Command, body: c.AdvanceOperation
) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED if the node may not propose this transition.
    """
    operation = _require_migration(state, body.id)
    side = {operation.source: _SOURCE, operation.target: _TARGET}.get(command.proposer, "")
    allowed_sides = _TRANSITIONS.get((body.seen, body.state), frozenset())
    if not side or (body.seen is not body.state and side not in allowed_sides):
        raise Refused(
            Code.PERMISSION_DENIED,
            f"{command.proposer} cannot advance operation {operation.id} from {body.seen} to "
            f"{body.state}",
        )


def advance(state: ClusterState, command: c.Command, body: c.AdvanceOperation) -> RuleResult:
    """Record a migration's progress. The transition to COMPLETING transfers the run permit."""
    old = _require_migration(state, body.id)
    if old.state is not body.seen and not {old.state, body.seen} <= _IN_FLIGHT_STATES:
        raise Refused(Code.CONFLICT, f"operation {old.id} is {old.state}, not {body.seen}")
    if old.turn != body.turn:
        raise Refused(Code.CONFLICT, f"operation {old.id} advanced concurrently")
    if old.ended:
        raise Refused(
            Code.FAILED_PRECONDITION, f"operation {old.id} has already ended: {old.state}"
        )
    new = replace(
        old,
        state=old.state if body.state is body.seen else body.state,
        message=body.message,
        progress=old.progress if body.progress is None else body.progress,
        arrived=old.arrived if body.arrived is None else body.arrived or UNSET,
    )
    if body.data_path is not UNSET and command.level >= DATA_PATH_LEVEL:
        new = replace(new, data_path=body.data_path)
    if command.level >= ONTO_REPLICA_LEVEL:
        new = replace(new, replica=_replica_plan(old, body))
    if body.sends:
        new = replace(new, turn=old.turns + 1, sending=True, arrived=UNSET)
        if command.level >= INTEGRITY_LEVEL:
            new = replace(new, sent_at_ms=state.clock_ms)
    if new.state is not old.state or (body.arrived and old.arrived is not True):
        new = replace(new, since_ms=state.clock_ms)
    if new.state is not old.state and not {new.state, old.state} <= _IN_FLIGHT_STATES:
        new = replace(new, turn=old.turns + 1)
    if body.state is _S.PREPARING and old.state is not _S.PREPARING:
        attempts = 0 if old.attempts is UNSET else old.attempts
        # A return to PREPARING counts as a failed attempt, with one exception: the migration starts
        # over to copy the complete disks, because it cannot reuse the replica on the target.
        if body.replica is UNSET or command.level < ONTO_REPLICA_LEVEL:
            new = replace(new, attempts=attempts + 1)
        new = replace(new, arrived=UNSET, sending=UNSET)
    if body.state is _S.COMPLETING:
        if old.state is _S.COMPLETING:
            return put(state, new), new.id
        state, key = _transfer_to_target(state, new)
        return ceph_clients.after_migration(state, new.vm, new.epoch), key
    if body.state in ENDED:
        return _end_operation(state, new), new.id
    return put(state, new), new.id


def _replica_plan(old: OperationRecord, body: c.AdvanceOperation) -> ReplicaPlanRecord | UnsetType:
    """Return whether and how a migration reuses the target's replica of the VM's disks.

    A decision not to reuse the replica holds for all later attempts. Any other plan is discarded
    when a new attempt begins.
    """
    if body.replica is not UNSET:
        return body.replica
    if old.replica is UNSET or old.replica.reason:
        return old.replica
    if body.state is _S.PREPARING:
        return UNSET
    return replace(old.replica, reversed=None) if body.sends else old.replica


def cancel(state: ClusterState, command: c.Command, body: c.CancelOperation) -> RuleResult:
    """Request cancellation. The source aborts the migration if that is still possible.

    A batch operation begins no further steps.
    """
    operation = state.operations.get(body.id)
    if operation is not None and operation.plan is not UNSET:
        if operation.ended:
            why = f"operation {operation.id} is {operation.state}"
            raise Refused(Code.FAILED_PRECONDITION, why, field="id")
        return drain_rules.cancel_batch(state, operation), operation.id
    operation = _require_migration(state, body.id)
    if operation.ended or operation.state is _S.COMPLETING:
        node = (
            operation.source if operation.state in {_S.FAILED, _S.CANCELLED} else operation.target
        )
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"operation {operation.id} is {operation.state}: VM {operation.name} is on node {node}",
            field="id",
        )
    return put(state, replace(operation, cancel=True)), operation.id


def expire(state: ClusterState, command: c.Command, body: c.ExpireOperation) -> RuleResult:
    """End a migration that has missed a deadline, or mark it as overdue if that is not safe.

    The target removes its copy of the VM when a migration fails. Once the source has begun to send,
    that copy may be the only one, so failing the migration is not safe. This rule then just sets
    `overdue`, which tells the source to abort the migration and report the result.
    """
    old = _require_migration(state, body.id)
    if old.ended or old.state is not body.seen or old.turns != body.turn:
        raise Refused(Code.CONFLICT, f"operation {old.id} made progress concurrently")
    if old.may_have_left:
        return put(state, replace(old, overdue=body.reason)), old.id
    end = _S.CANCELLED if body.cancelled else _S.FAILED
    new = replace(old, state=end, since_ms=state.clock_ms, message=body.reason)
    return _end_operation(state, new), old.id


def expire_audit_fields(
    before: ClusterState, command: c.Command, body: c.ExpireOperation
) -> tuple[str, ...]:
    """Return the audit fields: the state in which the migration missed its deadline."""
    return (f"operation={body.id}", f"deadline_missed={body.seen.value}")


def resolve(state: ClusterState, command: c.Command, body: c.ResolveOperation) -> RuleResult:
    """Let the VM continue from the target's complete copy, after the source was fenced."""
    operation = _require_migration(state, body.id)
    if operation.ended or operation.state is _S.COMPLETING:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"operation {operation.id} is {operation.state}: there is nothing to resolve",
            field="id",
        )
    if body.expired_renewal is not UNSET:
        automatic.check_fenced(state, permits.require_vm(state, operation.vm), body.expired_renewal)
    elif not unreachable_reason(state, operation.source):
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"node {operation.source} is reachable, and will itself finish the migration of VM "
            f"{operation.name}",
            field="id",
        )
    if operation.arrived is not True:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"node {operation.target} has no complete copy of VM {operation.name}: the only copy "
            f"is on {operation.source}",
            field="id",
        )
    message = stored_message(
        state.level, f"an operator confirmed that the host of {operation.source} is off"
    )
    if body.expired_renewal is not UNSET:
        message = f"the lease of {operation.source} has expired"
    if operation.replica is not UNSET:
        # When a migration reuses the target's replica, the disks left on the source normally become
        # the new replica. Do not record that replica here. Before its host failed, the source may
        # have begun to merge newer writes into those disks.
        operation = replace(operation, replica=replace(operation.replica, reversed=None))
    if operation.way is MigrationWay.LIVE and has_stale_memory(state, operation):
        operation = replace(operation, way=MigrationWay.RESTART)
    return _transfer_to_target(
        state, replace(operation, state=_S.COMPLETING, since_ms=state.clock_ms, message=message)
    )


def has_stale_memory(state: ClusterState, operation: OperationRecord) -> bool:
    """Return whether the guest must boot again if the source never confirms the migration.

    The source may have resumed its guest and written to a shared disk. The memory on the target
    would not match that disk, and resuming from that memory would corrupt the guest's file systems.
    """
    return pools.has_shared_disk(state, permits.require_vm(state, operation.vm))


def check_cleanup_proposer(state: ClusterState, command: c.Command, body: c.TidyOperation) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED for a report about another node's files.
    """
    if body.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node may report only its own files")


def record_cleanup(state: ClusterState, command: c.Command, body: c.TidyOperation) -> RuleResult:
    """Record that a node has removed its leftover files of a finished operation."""
    operation = _require_migration(state, body.id)
    return _without_leftover(state, operation, body.node), operation.id


def without_node(state: ClusterState, node: str) -> ClusterState:
    """Fail a removed node's migrations, cancel its pending file cleanups, and return the state.

    The node's VMs must already be removed from the state. A migration whose guest has already left
    the node continues.
    """
    state = drain_rules.without_node(state, node)
    for old in tuple(state.operations.values()):
        if old.plan is not UNSET:
            continue
        has_left = old.state is _S.COMPLETING and node == old.source
        if not old.ended and node in {old.source, old.target} and not has_left:
            state = fail_migration(state, old, f"{node} was removed from the cluster")
        state = _without_leftover(state, state.operations[old.id], node)
    return clone_targets.without_node(state, node)


def fail_migration(state: ClusterState, operation: OperationRecord, reason: str) -> ClusterState:
    """Mark a migration as failed, and return the new cluster state.

    No confirmation from the migration's source or target is needed.
    """
    return _end_operation(
        state,
        replace(
            operation,
            state=_S.FAILED,
            since_ms=state.clock_ms,
            message=stored_message(state.level, reason),
        ),
    )


def cancel_cleanup(state: ClusterState, vm: str, node: str) -> ClusterState:
    """Cancel the pending removal of the VM's files on `node`, and return the new cluster state."""
    for operation in tuple(state.operations.values()):
        if operation.vm == vm:
            state = _without_leftover(state, operation, node)
    return state


def _without_leftover(state: ClusterState, operation: OperationRecord, node: str) -> ClusterState:
    left = tuple(other for other in operation.leftovers if other != node)
    return (
        state
        if left == operation.leftovers
        else put(state, replace(operation, left_on=left or UNSET))
    )


def _transfer_to_target(state: ClusterState, operation: OperationRecord) -> RuleResult:
    """Transfer the VM, its volumes and the run permit to the migration's target."""
    vm = permits.require_vm(state, operation.vm)
    if (
        vm.moving != operation.id
        or vm.node != operation.source
        or vm.permit_epoch != operation.epoch
    ):
        raise Refused(Code.CONFLICT, f"operation {operation.id} no longer includes VM {vm.name}")
    volumes = state.volumes
    for disk in vm.spec.disks:
        volumes = volumes.insert(disk.volume, replace(volumes[disk.volume], node=operation.target))
    moved = replace(vm, node=operation.target, epoch=operation.epoch + 1, revision=vm.revision + 1)
    # A replica on the VM's own node protects nothing.
    moved = replica_rules.without_replica(moved, operation.target)
    reversed_replica = None if operation.replica is UNSET else operation.replica.reversed
    if reversed_replica is not None and reversed_replica.node == operation.source:
        others = replica_rules.without_replica(moved, operation.source).kept_standbys
        moved = replace(moved, standbys=(reversed_replica, *others))
    state = vm_table.put(
        replace(state, volumes=volumes), addresses.drop_unusable_addresses(state, moved)
    )
    return put(state, replace(operation, overdue=UNSET)), operation.id


def _end_operation(state: ClusterState, operation: OperationRecord) -> ClusterState:
    """Return the state with the operation ended and its VM no longer marked as migrating.

    Each participant that does not own the VM is recorded as having files to remove.
    """
    vm = state.vms.get(operation.vm)
    left = [node for node in (operation.source, operation.target) if vm is None or node != vm.node]
    left_on = tuple(node for node in left if node in state.nodes)
    state = put(state, replace(operation, left_on=left_on or UNSET, arrived=UNSET, sending=UNSET))
    if vm is None or vm.moving != operation.id:
        return state
    if vm.node == operation.target:
        vm = clone_targets.as_placed(vm)
    return vm_table.put(state, replace(vm, moving=UNSET, revision=vm.revision + 1))


def _require_migration(state: ClusterState, operation_id: str) -> OperationRecord:
    """Return the migration of a single VM.

    :raises Refused: if no operation has that ID, or the operation is a batch.
    """
    operation = state.operations.get(operation_id)
    if operation is None:
        raise Refused(
            Code.NOT_FOUND,
            f"there is no operation {operation_id}",
            field="id",
            reason=Reason.OPERATION_NOT_FOUND,
        )
    if operation.plan is not UNSET:
        why = f"operation {operation_id} is a batch operation: specify the migration of a single VM"
        raise Refused(Code.FAILED_PRECONDITION, why, field="id")
    return operation
