"""The rules for operations, and the one by which the permit to run a VM moves.

A VM is on one node. A move changes that in `_moved` alone: when the source says that the guest is
gone there, or a person that the source's host is off. What an operation has left on a node is
removed before the next one may come there. The only other way is in `vm_recoveries`.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.operation import (
    ENDED,
    OperationRecord,
    OperationState,
)
from blixard.model.record import VmRecord
from blixard.model.vm import VmState
from blixard.state import addresses, affinity, cordons, permits, plans, standbys, vm_table
from blixard.state.clones import why_left_alone
from blixard.state.cluster import ClusterState
from blixard.state.old_disks import why_in_the_way
from blixard.state.operation_table import left_there, put, with_new
from blixard.state.outcome import Refused
from blixard.state.silence import why_unknown

Step = tuple[ClusterState, str]
_S = OperationState

_ON_THE_WAY = frozenset({_S.TRANSFERRING, _S.SWITCHING})
"""One turn: that the guest has stopped is told in passing, and makes no other word late. It stands
still until the one comes that it is gone."""

_SOURCE, _TARGET = "source", "target"
_STEPS: Mapping[tuple[OperationState, OperationState], frozenset[str]] = {
    (_S.PREPARING, _S.TRANSFERRING): frozenset({_TARGET}),
    (_S.PREPARING, _S.FAILED): frozenset({_SOURCE, _TARGET}),
    (_S.PREPARING, _S.CANCELLED): frozenset({_SOURCE}),
    (_S.TRANSFERRING, _S.PREPARING): frozenset({_SOURCE}),  # another attempt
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
"""Who may say that an operation is a step further. While it is in one state, both may tell more."""


def begin(state: ClusterState, command: c.Command, body: c.BeginMigration) -> Step:
    """Give a VM to a new operation, if it is still as it was when that was decided."""
    new = body.operation
    vm = permits.known(state, new.vm)
    if vm.revision != body.expect_revision or vm.node != new.source:
        raise Refused(Code.CONFLICT, f"VM {vm.name} changed meanwhile")
    if new.id in state.operations:
        raise Refused(Code.CONFLICT, f"there was an operation {new.id} before: draw another id")
    if reason := why_not_moved(state, vm, new.target):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")
    if body.forced is not True:
        going = affinity.going_with(state, new.part_of)
        affinity.check(state, command, vm, new.target, going)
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
    if new.part_of is not UNSET:
        state = plans.with_move(state, new)
    vm = replace(vm, moving=new.id, revision=vm.revision + 1)
    return vm_table.put(with_new(state, new), vm), new.id


def why_not_moved(state: ClusterState, vm: VmRecord, target: str) -> str:
    """Why a VM cannot go to a node as things are, whatever may run there; '' where it can."""
    if vm.deleting:
        return f"VM {vm.name} is being deleted"
    if reason := permits.why_busy(state, vm):
        return reason
    if target not in state.nodes:
        return f"there is no node {target}"
    if target == vm.node:
        return f"VM {vm.name} is on node {target} already"
    if reason := cordons.why_cordoned(state, target):
        return reason
    if vm.report.state is VmState.CREATING or vm.clone_of is not UNSET:
        return f"VM {vm.name} has no disk yet: wait until it is made"
    if reason := why_left_alone(state, vm):
        return reason
    if vm.detaching is not UNSET:
        return f"the guest of VM {vm.name} has not let go of the volumes {', '.join(vm.detaching)}"
    if old := left_there(state, vm.uuid, target):
        return (
            f"node {target} still has files of VM {vm.name} from operation {old}: it removes them "
            "by itself once it answers"
        )
    return why_in_the_way(state, vm, target)


def who_takes_part(state: ClusterState, command: c.Command, body: c.AdvanceOperation) -> None:
    """:raises Refused: PERMISSION_DENIED for a node that has no say in this step."""
    one = _known(state, body.id)
    part = {one.source: _SOURCE, one.target: _TARGET}.get(command.proposer, "")
    steps = _STEPS.get((body.seen, body.state), frozenset())
    if not part or (body.seen is not body.state and part not in steps):
        raise Refused(
            Code.PERMISSION_DENIED,
            f"{command.proposer} cannot take operation {one.id} from {body.seen} to {body.state}",
        )


def advance(state: ClusterState, command: c.Command, body: c.AdvanceOperation) -> Step:
    """Take over how far an operation is; with COMPLETING the permit moves."""
    old = _known(state, body.id)
    if old.state is not body.seen and not {old.state, body.seen} <= _ON_THE_WAY:
        raise Refused(Code.CONFLICT, f"operation {old.id} is {old.state}, not {body.seen}")
    if old.turn != body.turn:
        raise Refused(Code.CONFLICT, f"operation {old.id} went on since that was decided")
    if old.ended:
        raise Refused(Code.FAILED_PRECONDITION, f"operation {old.id} is over: {old.state}")
    new = replace(
        old,
        state=old.state if body.state is body.seen else body.state,
        message=body.message,
        progress=old.progress if body.progress is None else body.progress,
        arrived=old.arrived if body.arrived is None else body.arrived or UNSET,
    )
    if body.sends:
        new = replace(new, turn=old.turns + 1, sending=True, arrived=UNSET)
        if command.level >= c.INTEGRITY_LEVEL:
            new = replace(new, sent_at_ms=state.clock_ms)
    if new.state is not old.state or (body.arrived and old.arrived is not True):
        new = replace(new, since_ms=state.clock_ms)
    if new.state is not old.state and not {new.state, old.state} <= _ON_THE_WAY:
        new = replace(new, turn=old.turns + 1)
    if body.state is _S.PREPARING and old.state is not _S.PREPARING:
        tried = 0 if old.attempts is UNSET else old.attempts
        new = replace(new, attempts=tried + 1, arrived=UNSET, sending=UNSET)
    if body.state is _S.COMPLETING:
        return _moved(state, new) if old.state is not _S.COMPLETING else (put(state, new), new.id)
    if body.state in ENDED:
        return _over(state, new), new.id
    return put(state, new), new.id


def cancel(state: ClusterState, command: c.Command, body: c.CancelOperation) -> Step:
    """Order an operation's end; its source stops it, if that is still possible. Of one with several
    VMs nothing more begins.
    """
    one = state.operations.get(body.id)
    if one is not None and one.plan is not UNSET:
        if one.ended:
            why = f"operation {one.id} is {one.state}"
            raise Refused(Code.FAILED_PRECONDITION, why, field="id")
        return plans.cancelled(state, one), one.id
    one = _known(state, body.id)
    if one.ended or one.state is _S.COMPLETING:
        where = one.source if one.state in {_S.FAILED, _S.CANCELLED} else one.target
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"operation {one.id} is {one.state}: VM {one.name} is on node {where}",
            field="id",
        )
    return put(state, replace(one, cancel=True)), one.id


def expire(state: ClusterState, command: c.Command, body: c.ExpireOperation) -> Step:
    """End a migration that has missed a deadline, or mark it as overdue if that is not safe.

    The target removes its copy when a migration ends, and once the source has begun to send, that
    copy may be the only one. The source aborts an overdue migration and then ends it.
    """
    old = _known(state, body.id)
    if old.ended or old.state is not body.seen or old.turns != body.turn:
        raise Refused(Code.CONFLICT, f"operation {old.id} has made progress meanwhile")
    if old.may_have_left:
        return put(state, replace(old, overdue=body.reason)), old.id
    end = _S.CANCELLED if body.cancelled else _S.FAILED
    new = replace(old, state=end, since_ms=state.clock_ms, message=body.reason)
    return _over(state, new), old.id


def expired(before: ClusterState, command: c.Command, body: c.ExpireOperation) -> tuple[str, ...]:
    """For the audit log: the state in which the migration missed its deadline."""
    return (f"operation={body.id}", f"deadline_missed={body.seen.value}")


def resolve(state: ClusterState, command: c.Command, body: c.ResolveOperation) -> Step:
    """The source's host is off, a person says: the target's copy, if it is whole, may go on."""
    one = _known(state, body.id)
    if one.ended or one.state is _S.COMPLETING:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"operation {one.id} is {one.state}: nothing is to be resolved",
            field="id",
        )
    if not why_unknown(state, one.source):
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"node {one.source} answers, and knows by itself what became of VM {one.name}",
            field="id",
        )
    if one.arrived is not True:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"node {one.target} does not have VM {one.name} whole: its one copy is on {one.source}",
            field="id",
        )
    message = f"the host of {one.source} was said to be off"
    return _moved(
        state, replace(one, state=_S.COMPLETING, since_ms=state.clock_ms, message=message)
    )


def itself(state: ClusterState, command: c.Command, body: c.TidyOperation) -> None:
    """:raises Refused: PERMISSION_DENIED for what another node has left."""
    if body.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node tells only of its own files")


def tidy(state: ClusterState, command: c.Command, body: c.TidyOperation) -> Step:
    """A node has nothing left of an operation that is over."""
    one = _known(state, body.id)
    return _without_leftover(state, one, body.node), one.id


def without_node(state: ClusterState, node: str) -> ClusterState:
    """The state when a node and its disks are gone: nothing is left there, nor on its way there.

    The VMs that it had are gone from the state already. A guest that has left it goes on.
    """
    state = plans.without_node(state, node)
    for old in tuple(state.operations.values()):
        if old.plan is not UNSET:
            continue
        has_left = old.state is _S.COMPLETING and node == old.source
        if not old.ended and node in {old.source, old.target} and not has_left:
            state = given_up(state, old, f"{node} is gone")
        state = _without_leftover(state, state.operations[old.id], node)
    return state


def given_up(state: ClusterState, one: OperationRecord, why: str) -> ClusterState:
    """The state in which a move has failed, whatever its two ends still do."""
    return _over(state, replace(one, state=_S.FAILED, since_ms=state.clock_ms, message=why))


def not_to_be_tidied(state: ClusterState, vm: str, node: str) -> ClusterState:
    """The state in which no operation has a node remove what it has of a VM."""
    for one in tuple(state.operations.values()):
        if one.vm == vm:
            state = _without_leftover(state, one, node)
    return state


def _without_leftover(state: ClusterState, one: OperationRecord, node: str) -> ClusterState:
    left = tuple(other for other in one.leftovers if other != node)
    return state if left == one.leftovers else put(state, replace(one, left_on=left or UNSET))


def _moved(state: ClusterState, one: OperationRecord) -> Step:
    """The one rule by which a VM, its volumes and the permit go to another node."""
    vm = permits.known(state, one.vm)
    if vm.moving != one.id or vm.node != one.source or vm.permit_epoch != one.epoch:
        raise Refused(Code.CONFLICT, f"operation {one.id} does not have VM {vm.name} any more")
    volumes = state.volumes
    for disk in vm.spec.disks:
        volumes = volumes.insert(disk.volume, replace(volumes[disk.volume], node=one.target))
    moved = replace(vm, node=one.target, epoch=one.epoch + 1, revision=vm.revision + 1)
    moved = standbys.without(moved, one.target)  # beside the disks themselves it saves nothing
    state = vm_table.put(replace(state, volumes=volumes), addresses.arrived(state, moved))
    return put(state, replace(one, overdue=UNSET)), one.id


def _over(state: ClusterState, one: OperationRecord) -> ClusterState:
    """The state with an operation that has ended: its VM is free, and who has what is left of it is
    noted.
    """
    vm = state.vms.get(one.vm)
    left = [node for node in (one.source, one.target) if vm is None or node != vm.node]
    left_on = tuple(node for node in left if node in state.nodes)
    state = put(state, replace(one, left_on=left_on or UNSET, arrived=UNSET, sending=UNSET))
    if vm is None or vm.moving != one.id:
        return state
    return vm_table.put(state, replace(vm, moving=UNSET, revision=vm.revision + 1))


def _known(state: ClusterState, name: str) -> OperationRecord:
    """The move of one VM. :raises Refused: where there is none of that id, or it is of several."""
    found = state.operations.get(name)
    if found is None:
        raise Refused(Code.NOT_FOUND, f"there is no operation {name}", field="id")
    if found.plan is not UNSET:
        why = f"operation {name} has several VMs: name the one that moves the VM"
        raise Refused(Code.FAILED_PRECONDITION, why, field="id")
    return found
