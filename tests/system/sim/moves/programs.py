"""A daemon's work on a VM, as steps between which it can be interrupted.

The order of the steps mirrors the migration source, target and loop, the old disk loop and the VM
worker in blixard/reconcile. The real `next_step` and `plan_step` choose the program. For each step,
the program is restarted and replays its earlier results.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from typing import Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.operation import OperationRecord, OperationState, ReplicaPlanRecord
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.reconcile.migration.plan import Step, abort_reason, aborted_state, should_run_on_target
from blixard.reconcile.migration.source import ATTEMPTS_MAX
from blixard.reconcile.vm.plan import PlannedStep, observation_report, plan_step
from blixard.reconcile.vm.plan import Step as WorkerStep
from tests.system.sim.moves.cluster import VM
from tests.system.sim.moves.hypervisor import ENDED, FAILED, SENT
from tests.system.sim.moves.world import Guest

_S = OperationState
LAST_ATTEMPTS = frozenset(range(ATTEMPTS_MAX - 1, ATTEMPTS_MAX + 1))
"""The counts of failed attempts after which no further attempt follows."""
Program = Generator[Any, Any, None]


class Do(NamedTuple):
    """A named step on the host, or a call to the target's daemon."""

    what: str


class Propose(NamedTuple):
    """A proposal to the cluster. Its result is whether it was accepted."""

    body: c.Body


class StepContext(NamedTuple):
    """The operation and the VM as the daemon read them, and the node's name."""

    operation: OperationRecord | None
    vm: VmRecord | None
    node: str
    old_disk: str = ""


def advance(operation: OperationRecord, state: OperationState, **fields: Any) -> Propose:
    """As :func:`blixard.reconcile.migration.target.advance_migration`."""
    return Propose(
        c.AdvanceOperation(
            id=operation.id, seen=operation.state, state=state, turn=operation.turn, **fields
        )
    )


def send(context: StepContext) -> Program:
    """Models `MigrationSource.run`."""
    operation, vm = context.operation, context.vm
    assert operation is not None
    assert vm is not None
    if not (yield Do("recall")):
        yield advance(operation, state_for_missing_guest(operation))
        return
    if abort_reason(operation, vm):
        if may_have_offered_permit(operation) and (yield Do("observe")) is Guest.CRASHED:
            if not (yield advance(operation, operation.state, sends=True)):
                return
            operation = replace(operation, turn=operation.turns + 1)
        yield from _keep_on_source(operation, vm, aborted_state(operation, vm))
        return
    if not (yield advance(operation, operation.state, sends=True)):
        return
    operation = replace(operation, turn=operation.turns + 1)
    yield from _restore(vm)
    if (plan := operation.replica) is not UNSET:
        yield Do("split")
        reversed_replica = StandbyRecord(node=context.node, checkpoint="c")
        plan = replace(plan, reversed=reversed_replica)
        if not (yield advance(operation, operation.state, replica=plan)):
            return
    sent: object = FAILED
    if (yield Do("ask")):
        sent = yield Do("send")
    if sent is SENT or not (yield Do("recall")):
        yield advance(operation, _S.COMPLETING)
    elif sent is ENDED:
        yield from _keep_on_source(operation, vm, _S.CANCELLED)
    elif operation.attempts in LAST_ATTEMPTS or (yield Do("observe")) is Guest.CRASHED:
        yield from _keep_on_source(operation, vm, _S.FAILED)
    else:
        yield from _restore(vm)
        yield advance(operation, _S.PREPARING)


def _restore(vm: VmRecord) -> Program:
    if vm.has_copy:
        yield Do("restore")


def may_have_offered_permit(operation: OperationRecord) -> bool:
    """Return whether a proposal of an earlier attempt to transfer the permit may be in flight."""
    return operation.sending is True


def state_for_missing_guest(operation: OperationRecord) -> OperationState:
    """Return the state that a source reports for a missing guest, which it may not have sent."""
    return _S.COMPLETING if operation.sending is True else _S.FAILED


def _keep_on_source(operation: OperationRecord, vm: VmRecord, state: OperationState) -> Program:
    yield from _restore(vm)
    runs = vm.power is Power.RUNNING and not vm.deleting
    if runs and (yield Do("observe")) is Guest.CRASHED:
        yield Do("start")
    yield advance(operation, state)


def give_up(context: StepContext) -> Program:
    """Models `_Participant._execute`."""
    assert context.operation is not None
    assert context.vm is not None
    yield advance(context.operation, aborted_state(context.operation, context.vm))


def receive(context: StepContext) -> Program:
    """Models `MigrationTarget.prepare`."""
    assert context.operation is not None
    assert context.vm is not None
    yield Do("receive")
    if context.vm.standby_on(context.node) is None:
        yield advance(context.operation, _S.TRANSFERRING)
    else:
        yield advance(context.operation, _S.TRANSFERRING, replica=ReplicaPlanRecord(since="c"))


def watch(context: StepContext) -> Program:
    """Models `MigrationTarget.report_arrival`."""
    assert context.operation is not None
    yield advance(context.operation, context.operation.state, arrived=True)


def resume(context: StepContext) -> Program:
    """Models `MigrationTarget.resume`."""
    operation, vm = context.operation, context.vm
    assert operation is not None
    assert vm is not None
    if should_run_on_target(operation, vm):
        yield Do("start")
    yield advance(operation, _S.COMPLETED)


def clean_up(context: StepContext) -> Program:
    """Models `_Participant._clean_up`."""
    operation, vm = context.operation, context.vm
    assert operation is not None
    if vm is None or vm.node != context.node or vm.recovering:
        yield Do("undefine")
    yield Propose(c.TidyOperation(id=operation.id, node=context.node))


def work(context: StepContext) -> Program:
    """Models one round of the VM's worker."""
    vm = context.vm
    assert vm is not None
    guest = yield Do("observe")
    step = planned(vm, guest).step
    if step is WorkerStep.RECOVER:
        yield Do("promote_replica")
        yield Propose(c.FinishRecovery(uuid=VM, epoch=vm.permit_epoch, copy_at_ms=0))
    elif step is WorkerStep.REMOVE:
        yield Do("undefine")
        yield Propose(c.RemoveVm(uuid=VM))
    elif step is not WorkerStep.NOTHING:
        yield Do(_WORKER[step])
    else:
        yield Propose(c.ReportVm(uuid=VM, report=_report(vm, guest)))


def set_aside(context: StepContext) -> Program:
    """Models `OldDiskLoop._set_aside`."""
    yield Do("destroy")
    yield Do("set_aside")
    yield Do("undefine")
    yield Propose(c.ReportOldDisk(id=context.old_disk, paths=("root",)))


_WORKER = {
    WorkerStep.DEFINE: "define",
    WorkerStep.START: "start",
    WorkerStep.DESTROY: "destroy",
}

PROGRAMS: Mapping[str, Callable[[StepContext], Program]] = {
    Step.SEND: send,
    Step.GIVE_UP: give_up,
    Step.RECEIVE: receive,
    Step.WATCH: watch,
    Step.RESUME: resume,
    Step.CLEAN_UP: clean_up,
    "work": work,
    "set_aside": set_aside,
}

_DOMAIN_STATES = {
    Guest.OFF: DomainState.STOPPED,
    Guest.CRASHED: DomainState.FAILED,
    Guest.RUNNING: DomainState.RUNNING,
    Guest.SENT: DomainState.PAUSED,
    Guest.INCOMING: DomainState.PAUSED,
    Guest.ARRIVED: DomainState.PAUSED,
}


def planned(vm: VmRecord, guest: Guest) -> PlannedStep:
    """Return the worker's next step, as the real `plan_step` chooses it."""
    return plan_step(vm, _observation(vm, guest), None, 0.0)


def has_work(vm: VmRecord, guest: Guest) -> bool:
    """Return whether a round of the worker would act or report."""
    if planned(vm, guest).step is not WorkerStep.NOTHING:
        return True
    return not vm.settled


def _report(vm: VmRecord, guest: Guest) -> Any:
    seen = _observation(vm, guest)
    assert seen is not None
    return observation_report(vm, seen, done=True)


def _observation(vm: VmRecord, guest: Guest) -> Observation | None:
    if guest is Guest.NONE:
        return None
    running = vm.config_revision if guest > Guest.CRASHED else None
    return Observation(
        uuid=VM,
        name="web1",
        state=_DOMAIN_STATES[guest],
        reason="",
        revision=vm.config_revision,
        running_revision=running,
        boot_revision=running,
    )
