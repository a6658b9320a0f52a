"""What has become of each step of an operation with several VMs, and how the next one begins. Pure.

A step that cannot begin now is *blocked*. What is in its way may pass by itself, as another order
for the VM does; or nobody knows that it will, as where no node has room.
"""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError
from blixard.model.operation import (
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    StepRecord,
    StepState,
    Unmovable,
)
from blixard.model.record import VmRecord
from blixard.reconcile.deadlines import active_migrations, why_waiting
from blixard.scheduler.moves import Move, plan_move
from blixard.state.cluster import ClusterState
from blixard.state.cordons import is_on, why_cordoned
from blixard.state.permits import why_busy
from blixard.state.plans import to_leave
from blixard.state.silence import why_unknown

ATTEMPTS = 3
"""So many moves of a VM fail before its step is given up."""


class Caps(NamedTuple):
    """So many VMs may come to a node, or leave it, and be on their way in the cluster, at a time;
    0: any.
    """

    node: int = 0
    cluster: int = 0


ANY = Caps()


@dataclass(frozen=True, kw_only=True)
class Now:
    """What the leader knows beside the state.

    `age_ms` is how old that is by now, `stuck_seconds` for how long nothing could begin. `refused`:
    why a VM's step could not begin a moment ago, by its UUID; it is not tried again for a while.
    `stop_timeout_seconds`: so long a guest has to shut down. `stalled_seconds`: for how long no
    step has changed and no migration has made progress.
    """

    age_ms: int
    stuck_seconds: float = 0.0
    caps: Caps = ANY
    refused: Mapping[str, str] = field(default_factory=dict)
    stop_timeout_seconds: int = 0
    stalled_seconds: float = 0.0


class Traffic(NamedTuple):
    """So many VMs are on their way, in all, from each node and to each node."""

    total: int
    leaving: Counter[str]
    coming: Counter[str]


def traffic(state: ClusterState) -> Traffic:
    """That of all moves which are not over, whoever began them. Overdue ones send nothing."""
    moves = [move for move in active_migrations(state) if move.overdue is UNSET]
    return Traffic(
        len(moves), Counter(one.source for one in moves), Counter(one.target for one in moves)
    )


class Blocked(NamedTuple):
    """Why a step cannot begin now."""

    reason: str
    passes: bool = False


def followed(state: ClusterState, one: OperationRecord, step: StepRecord) -> StepRecord:
    """A step as it is by now."""
    vm = state.vms.get(step.vm)
    if step.state is StepState.RUNNING:
        if step.moves:
            return _moved(state, one, step)
        return _ordered(state, one, step, vm)
    if step.state is not StepState.WAITING:
        return step
    if vm is None or vm.deleting:
        return replace(step, state=StepState.DONE, reason="it is deleted")
    if step.way is PlannedWay.LEAVE:
        return replace(step, state=StepState.DONE)
    if _is_there(one, step, vm):
        return replace(step, state=StepState.DONE, target=vm.node)
    if step.way is PlannedWay.START and is_on(vm):
        return replace(step, state=StepState.DONE, reason="it is on")
    drained = one.kind is OperationKind.DRAIN_NODE and step.way is not PlannedWay.OFFLINE
    if drained and not is_on(vm) and vm.settled:
        return replace(step, state=StepState.DONE, target="", reason="it is off")
    return step


def _is_there(one: OperationRecord, step: StepRecord, vm: VmRecord) -> bool:
    """Whether a VM is where its step takes it: for a drain that is anywhere else."""
    if vm.moving is not UNSET:
        return False
    if one.kind is OperationKind.DRAIN_NODE:
        return vm.node != one.source
    return step.moves and vm.node == step.target


def _moved(state: ClusterState, one: OperationRecord, step: StepRecord) -> StepRecord:
    """A step whose move is under way, or over."""
    move = state.operations.get(step.operation or "")
    again = replace(step, state=StepState.WAITING)
    if move is None:
        return again
    if not move.ended:
        return step
    if move.state is OperationState.COMPLETED:
        return replace(step, state=StepState.DONE)
    if move.state is OperationState.CANCELLED:
        if one.cancel is UNSET and move.cancel is not UNSET:
            return replace(step, state=StepState.FAILED, reason="its move was cancelled")
        return again  # for an order that the VM got: that comes first
    attempts = (step.attempts or 0) + 1
    tried = replace(again, attempts=attempts, reason=move.message)
    return tried if attempts < ATTEMPTS else given_up(state, one, tried, move.message)


def _ordered(
    state: ClusterState, one: OperationRecord, step: StepRecord, vm: VmRecord | None
) -> StepRecord:
    """A step whose VM was ordered off, or on."""
    if vm is None or vm.deleting:
        return replace(step, state=StepState.DONE, reason="it is deleted")
    if not vm.settled:
        return step
    if is_on(vm) is (step.way is PlannedWay.START):
        return replace(step, state=StepState.DONE)
    why = vm.report.message or f"it is {vm.state.value}"
    return replace(step, state=StepState.FAILED, reason=why)


def why_lost(state: ClusterState, step: StepRecord) -> str:
    """Why nobody can tell when a step under way ends: its migration waits for a node, or the node
    that has the VM does not answer.
    """
    move = state.operations.get(step.operation or "")
    if move is not None and (waiting := why_waiting(state, move)):
        return waiting
    vm = state.vms.get(step.vm)
    return "" if vm is None else why_unknown(state, vm.node)


def abandoned(
    state: ClusterState, one: OperationRecord, step: StepRecord, reason: str
) -> StepRecord:
    """A step that nobody waits for any more; a guest that has left the node is not on there."""
    vm = state.vms.get(step.vm)
    left = one.kind is OperationKind.DRAIN_NODE and (vm is None or vm.node != one.source)
    return replace(step, state=StepState.DONE if left else StepState.FAILED, reason=reason)


def given_up(
    state: ClusterState, one: OperationRecord, step: StepRecord, reason: str
) -> StepRecord:
    """A step whose VM cannot move: what becomes of it then was said with the operation."""
    assert one.plan is not UNSET
    unmovable = one.plan.unmovable
    answers = not why_unknown(state, one.source)
    if one.kind is not OperationKind.DRAIN_NODE or not step.moves or not answers:
        unmovable = Unmovable.REFUSE
    if unmovable is Unmovable.REFUSE:
        return replace(step, state=StepState.FAILED, reason=reason)
    way = PlannedWay.SHUT_DOWN if unmovable is Unmovable.SHUT_DOWN else PlannedWay.LEAVE
    return replace(
        step, way=way, target="", state=StepState.WAITING, operation=UNSET, reason=reason
    )


def stragglers(state: ClusterState, one: OperationRecord) -> list[StepRecord]:
    """Steps for VMs that came to be on a node since its drain was planned: an older move brought
    them, or somebody has started them on the host.
    """
    assert one.plan is not UNSET
    if one.kind is not OperationKind.DRAIN_NODE:
        return []
    open_ones = {
        step.vm
        for step in one.plan.steps
        if step.state is not StepState.DONE or step.way is PlannedWay.LEAVE
    }
    found = [vm for vm in to_leave(state, one.source) if vm.uuid not in open_ones]
    new = [StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE) for vm in found]
    if not state.policies:
        return new
    why = "it came after the plan was made, and policies judge each VM's move: drain the node again"
    return [replace(step, state=StepState.FAILED, reason=why) for step in new]


def begun(
    state: ClusterState,
    one: OperationRecord,
    place: int,
    now: Now,
    others: Traffic,
) -> c.Body | Blocked:
    """The command that begins a step, or why there is none now."""
    assert one.plan is not UNSET
    step = one.plan.steps[place]
    vm = state.vms[step.vm]
    if vm.uuid in now.refused:
        return Blocked(now.refused[vm.uuid])
    if reason := why_unknown(state, vm.node):  # first: nothing else passes on a silent node
        return Blocked(reason)
    if reason := why_busy(state, vm):
        return Blocked(reason, passes=True)
    if step.moves:
        return _move(state, one, step, vm, now.caps, others)
    if step.way is PlannedWay.START and (reason := why_cordoned(state, vm.node)):
        return Blocked(reason)
    if not vm.settled:  # whom somebody is switching off just now is not to start again
        return Blocked(f"VM {vm.name} is {vm.state}", passes=True)
    return c.AdvancePlan(
        id=one.id,
        state=OperationState.TRANSFERRING,
        turn=one.turns,
        steps={place: replace(step, state=StepState.RUNNING)},
        message=one.message,
        stop_timeout_seconds=now.stop_timeout_seconds,
    )


def _move(
    state: ClusterState,
    one: OperationRecord,
    step: StepRecord,
    vm: VmRecord,
    caps: Caps,
    others: Traffic,
) -> c.Body | Blocked:
    """The move to the planned target. A drain takes another one where that does not do any more, or
    where the move there has failed.
    """
    if caps.cluster and others.total >= caps.cluster:
        return Blocked(f"{others.total} VMs are on their way in the cluster", passes=True)
    if caps.node and others.leaving[vm.node] >= caps.node:
        return Blocked(f"VM {vm.name} waits for others that leave {vm.node}", passes=True)
    coming = others.coming.items()
    full = frozenset(node for node, count in coming if caps.node and count >= caps.node)
    barred = frozenset(step.barred or ())
    wish = Move(
        vm=vm.name,
        target=step.target,
        offline=step.way is PlannedWay.RESTART,
        force=one.plan is not UNSET and one.plan.force,
        part_of=one.id,
    )
    if one.kind is not OperationKind.DRAIN_NODE:
        if step.target in full:
            return Blocked(f"VM {vm.name} waits for its turn on {step.target}", passes=True)
        return _planned(state, wish)
    failed = _failed_at(state, one, vm) if step.attempts else frozenset[str]()
    if step.target and step.target not in full | failed:
        found = _planned(state, wish)
        if not isinstance(found, Blocked) or found.passes:
            return found
    for avoided in dict.fromkeys((full | failed, full)):
        found = _planned(state, dataclasses.replace(wish, target="", barred=barred | avoided))
        if not isinstance(found, Blocked) or found.passes or not avoided:
            return found
    found = _planned(state, dataclasses.replace(wish, target="", barred=barred))
    if isinstance(found, Blocked):
        return found
    return Blocked(f"VM {vm.name} waits for its turn on {found.operation.target}", passes=True)


def _planned(state: ClusterState, wish: Move) -> c.BeginMigration | Blocked:
    """The command for a move."""
    try:
        return plan_move(state, wish)
    except BlixardError as error:
        return Blocked(error.message, passes=error.retry_after is not None)


def _failed_at(state: ClusterState, one: OperationRecord, vm: VmRecord) -> frozenset[str]:
    """Where moves of a VM have failed for this operation."""
    return frozenset(
        move.target
        for move in state.operations.values()
        if move.part_of == one.id and move.vm == vm.uuid and move.state is OperationState.FAILED
    )
