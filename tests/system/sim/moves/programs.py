"""What a daemon does for a VM, as steps that can be stopped between any two.

The order of steps is that of blixard/reconcile/migration/source.py, arriving.py, migration_loop.py,
old_disk_loop.py and worker.py; which of them comes is what the real `next_step` and `plan_step`
say. A program is begun anew for each step and given the answers that it had.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model import command as c
from blixard.model.operation import OperationRecord, OperationState
from blixard.model.record import VmRecord
from blixard.model.vm import Power
from blixard.reconcile.migration.plan import Step, abort_reason, aborted_state, should_run_on_target
from blixard.reconcile.migration.source import ATTEMPTS_MAX
from blixard.reconcile.vm.plan import PlannedStep, observation_report, plan_step
from blixard.reconcile.vm.plan import Step as WorkerStep
from tests.system.sim.moves.cluster import VM
from tests.system.sim.moves.hypervisor import ENDED, FAILED, SENT
from tests.system.sim.moves.world import Guest

_S = OperationState
LAST = frozenset(range(ATTEMPTS_MAX - 1, ATTEMPTS_MAX + 1))
"""So many attempts have failed before the last one."""
Program = Generator[Any, Any, None]


class Do(NamedTuple):
    """A step at the host itself, or a question to the target's daemon, by its name."""

    what: str


class Propose(NamedTuple):
    """A word to the cluster: whether it was taken is the answer."""

    body: c.Body


class Here(NamedTuple):
    """Who is at work: the operation and the VM as they were read, and the node's name."""

    one: OperationRecord | None
    vm: VmRecord | None
    node: str
    old_disk: str = ""


def advance(one: OperationRecord, state: OperationState, **more: Any) -> Propose:
    """As :func:`blixard.reconcile.migration.target.advance_migration`."""
    return Propose(
        c.AdvanceOperation(id=one.id, seen=one.state, state=state, turn=one.turn, **more)
    )


def send(here: Here) -> Program:
    """`Departure.run`."""
    one, vm = here.one, here.vm
    assert one is not None
    assert vm is not None
    if not (yield Do("recall")):
        yield advance(one, missing(one))
        return
    if abort_reason(one, vm):
        yield from _stays(one, vm, aborted_state(one, vm))
        return
    if not (yield advance(one, one.state, sends=True)):
        return
    one = replace(one, turn=one.turns + 1)
    sent: object = FAILED
    if (yield Do("ask")):
        sent = yield Do("send")
    if sent is SENT or not (yield Do("recall")):
        yield advance(one, _S.COMPLETING)
    elif sent is ENDED:
        yield from _stays(one, vm, _S.CANCELLED)
    elif one.attempts in LAST or (yield Do("look")) is Guest.CRASHED:
        yield from _stays(one, vm, _S.FAILED)
    else:
        yield advance(one, _S.PREPARING)


def missing(one: OperationRecord) -> OperationState:
    """What a source says of a guest that it does not have: it may not have sent it."""
    return _S.COMPLETING if one.sending is True else _S.FAILED


def _stays(one: OperationRecord, vm: VmRecord, state: OperationState) -> Program:
    runs = vm.power is Power.RUNNING and not vm.deleting
    if runs and (yield Do("look")) is Guest.CRASHED:
        yield Do("start")
    yield advance(one, state)


def give_up(here: Here) -> Program:
    """`_Participant._execute`."""
    assert here.one is not None
    assert here.vm is not None
    yield advance(here.one, aborted_state(here.one, here.vm))


def receive(here: Here) -> Program:
    """`Arrival.prepare`."""
    assert here.one is not None
    yield Do("receive")
    yield advance(here.one, _S.TRANSFERRING)


def watch(here: Here) -> Program:
    """`Arrival.report_arrival`."""
    assert here.one is not None
    yield advance(here.one, here.one.state, arrived=True)


def go_on(here: Here) -> Program:
    """`Arrival.resume`."""
    one, vm = here.one, here.vm
    assert one is not None
    assert vm is not None
    if should_run_on_target(one, vm):
        yield Do("start")
    yield advance(one, _S.COMPLETED)


def tidy(here: Here) -> Program:
    """`_Participant._clean_up`."""
    one, vm = here.one, here.vm
    assert one is not None
    if vm is None or vm.node != here.node or vm.recovering:
        yield Do("undefine")
    yield Propose(c.TidyOperation(id=one.id, node=here.node))


def work(here: Here) -> Program:
    """A round of the VM's worker."""
    vm = here.vm
    assert vm is not None
    guest = yield Do("look")
    step = planned(vm, guest).step
    if step is WorkerStep.RECOVER:
        yield Do("take_copy")
        yield Propose(c.FinishRecovery(uuid=VM, epoch=vm.permit_epoch, copy_at_ms=0))
    elif step is WorkerStep.REMOVE:
        yield Do("undefine")
        yield Propose(c.RemoveVm(uuid=VM))
    elif step is not WorkerStep.NOTHING:
        yield Do(_WORKER[step])
    else:
        yield Propose(c.ReportVm(uuid=VM, report=_report(vm, guest)))


def set_aside(here: Here) -> Program:
    """`OldDiskLoop._set_aside`."""
    yield Do("destroy")
    yield Do("set_aside")
    yield Do("undefine")
    yield Propose(c.ReportOldDisk(id=here.old_disk, paths=("root",)))


_WORKER = {
    WorkerStep.DEFINE: "define",
    WorkerStep.START: "start",
    WorkerStep.DESTROY: "destroy",
}

PROGRAMS: Mapping[str, Callable[[Here], Program]] = {
    Step.SEND: send,
    Step.GIVE_UP: give_up,
    Step.RECEIVE: receive,
    Step.WATCH: watch,
    Step.RESUME: go_on,
    Step.CLEAN_UP: tidy,
    "work": work,
    "set_aside": set_aside,
}

_SEEN = {
    Guest.OFF: DomainState.STOPPED,
    Guest.CRASHED: DomainState.FAILED,
    Guest.RUNNING: DomainState.RUNNING,
    Guest.SENT: DomainState.PAUSED,
    Guest.COMING: DomainState.PAUSED,
    Guest.ARRIVED: DomainState.PAUSED,
}


def planned(vm: VmRecord, guest: Guest) -> PlannedStep:
    """What the VM's worker does next, as the real `plan_step` says."""
    return plan_step(vm, _observation(vm, guest), None, 0.0)


def has_work(vm: VmRecord, guest: Guest) -> bool:
    """Whether a round of the worker would do or say anything."""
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
        state=_SEEN[guest],
        reason="",
        revision=vm.config_revision,
        running_revision=running,
        boot_revision=running,
    )
