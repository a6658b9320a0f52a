"""The rules for operations with several VMs: what two leaders decide at once, only one can do."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    PlanRecord,
    StepRecord,
    StepState,
)
from blixard.model.vm import Power
from blixard.services.views.records import status
from blixard.state.apply import apply
from blixard.state.audit import describe
from blixard.state.cluster import ClusterState
from blixard.state.tables import operations as operation_table
from tests.state.migration.test_operations import refused, told
from tests.state.placement.test_cordons import cluster, ordered, record

_S = OperationState


def operation(*steps: StepRecord, **more: Any) -> OperationRecord:
    plan = PlanRecord(steps=steps, **{key: more.pop(key) for key in ("at_once",) if key in more})
    values = {"kind": OperationKind.DRAIN_NODE, "source": "n1", "target": "", "id": "d1"} | more
    return OperationRecord(vm="", name="", way=MigrationWay.LIVE, plan=plan, **values)


def step(name: str, way: PlannedWay = PlannedWay.LIVE) -> StepRecord:
    return StepRecord(vm=name, name=name, way=way)


def moved(state: ClusterState, name: str, **more: Any) -> c.BeginMigration:
    """The move of a VM, as part of the drain."""
    values = {"id": f"m-{name}", "source": "n1", "target": "n2", "part_of": "d1"} | more
    one = OperationRecord(
        kind=OperationKind.MIGRATE_VM, vm=name, name=name, way=MigrationWay.LIVE, **values
    )
    return c.BeginMigration(operation=one, expect_revision=state.vms[name].revision)


def advanced(state: ClusterState, to: OperationState = _S.TRANSFERRING, **more: Any) -> c.Body:
    return c.AdvancePlan(id="d1", state=to, turn=state.operations["d1"].turns, **more)


def steps(state: ClusterState) -> list[StepState]:
    plan = state.operations["d1"].plan
    return [one.state for one in plan.steps] if plan else []


@pytest.fixture
def draining() -> ClusterState:
    """n1 is to be empty of `a` and `b`, one after the other."""
    state = cluster(record("a"), record("b"))
    return told(state, c.BeginPlan(operation=operation(step("a"), step("b"), at_once=1)))


def test_a_drain_has_to_know_of_every_guest() -> None:
    state = cluster(record("a"), record("b"), record("off", on=False))
    begun = refused(state, c.BeginPlan(operation=operation(step("a"))))
    assert (begun.code, "VM b" in begun.message) == (Code.CONFLICT, True)
    told(state, c.BeginPlan(operation=operation(step("a"), step("b", PlannedWay.LEAVE))))


def test_there_is_one_at_a_time(draining: ClusterState) -> None:
    other = c.BeginPlan(operation=operation(id="d2", source="n2"))
    assert refused(draining, other).code is Code.FAILED_PRECONDITION
    ended = told(draining, advanced(draining, _S.CANCELLED))
    told(ended, other)


def test_a_move_and_its_step_begin_together(draining: ClusterState) -> None:
    state = told(draining, moved(draining, "a"))
    assert steps(state) == [StepState.RUNNING, StepState.WAITING]
    assert state.operations["d1"].state is _S.TRANSFERRING
    late = refused(state, advanced(draining))  # decided before that
    assert late.code is Code.CONFLICT
    assert refused(state, moved(state, "b")).code is Code.CONFLICT, "one at a time"


def test_nothing_begins_once_it_is_cancelled(draining: ClusterState) -> None:
    state = told(draining, moved(draining, "a"))
    state = told(state, c.CancelOperation(id="d1"))
    assert state.operations["m-a"].cancel is True
    assert refused(state, moved(state, "b")).code is Code.CONFLICT
    assert refused(state, advanced(draining)).code is Code.CONFLICT


def test_uncordoning_ends_a_drain(draining: ClusterState) -> None:
    state = told(draining, moved(draining, "a"), c.UncordonNode(node="n1"))
    assert "n1" not in state.cordons
    assert (state.operations["d1"].cancel, state.operations["m-a"].cancel) == (True, True)


def test_a_vm_that_is_shut_down_starts_with_its_node(draining: ClusterState) -> None:
    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    state = told(draining, advanced(draining, steps={0: off}, stop_timeout_seconds=7))
    vm = state.vms["a"]
    assert (vm.power, vm.settled, vm.stop_timeout_seconds) == (Power.STOPPED, False, 7)
    assert state.cordons["n1"].stopped == ("a",)
    assert "starts again once that takes VMs" in status(vm, state).message
    assert not status(state.vms["b"], state).message
    again = told(state, advanced(state, steps={0: off}))
    assert again.vms["a"].power_generation == vm.power_generation, "it is ordered once"
    state = told(state, advanced(state, _S.FAILED), c.UncordonNode(node="n1"))
    assert state.vms["a"].power is Power.RUNNING
    assert state.cordons.get("n1") is None


def test_the_audit_log_says_who_was_shut_down_and_started(draining: ClusterState) -> None:
    def heard(state: ClusterState, body: c.Body) -> tuple[str, tuple[str, ...]]:
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, age_ms=1, proposer="n1", body=body)
        event = describe(state, command, *apply(state, command))
        return ("", ()) if event is None else (event.resource, event.fields)

    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    order = advanced(draining, steps={0: off})
    assert heard(draining, order) == ("vm/a", ("operation=d1", "shut_down"))
    state = told(draining, order)
    assert heard(state, advanced(state, steps={0: replace(off, state=StepState.DONE)})) == ("", ())
    assert heard(state, advanced(state, _S.FAILED)) == ("operation/d1", ("state=failed",))
    assert heard(state, c.UncordonNode(node="n1")) == ("node/n1", ("uncordoned", "starts=a"))


def test_a_vm_that_is_deleted_meanwhile_is_not_started(draining: ClusterState) -> None:
    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    state = told(draining, advanced(draining, steps={0: off}), c.CancelOperation(id="d1"))
    state = told(state, c.DeleteVm(uuid="a", stop_force=True, stop_timeout_seconds=0))
    state = told(state, advanced(state, _S.CANCELLED))
    assert state.vms["a"].power is Power.STOPPED


def test_who_is_stopped_after_the_node_was_uncordoned_stays_off(draining: ClusterState) -> None:
    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    state = told(draining, advanced(draining, steps={0: off}), c.UncordonNode(node="n1"))
    assert state.vms["a"].power is Power.RUNNING
    state = told(state, ordered(state, "a", Power.STOPPED))
    state = told(state, advanced(state, _S.CANCELLED))
    assert state.vms["a"].power is Power.STOPPED


@pytest.mark.parametrize("by_a_person", [False, True])
def test_a_cancelled_drain_leaves_its_node_as_it_was(by_a_person: bool) -> None:
    state = cluster(record("a"))
    if by_a_person:
        state = told(state, c.CordonNode(node="n1"))
    state = told(state, c.BeginPlan(operation=operation(step("a", PlannedWay.SHUT_DOWN))))
    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    state = told(state, advanced(state, steps={0: off}), c.CancelOperation(id="d1"))
    state = told(state, advanced(state, _S.CANCELLED))
    assert state.vms["a"].power is Power.RUNNING
    assert ("n1" in state.cordons) is by_a_person
    if by_a_person:
        assert state.cordons["n1"].stopped is UNSET, "a later stop of the VM is somebody's"


def test_a_drain_is_over_only_when_no_guest_is_on(draining: ClusterState) -> None:
    done = {place: replace(step(name), state=StepState.DONE) for place, name in enumerate("ab")}
    early = refused(draining, advanced(draining, _S.COMPLETED, steps=done))
    assert (early.code, "VM a is on n1" in early.message) == (Code.CONFLICT, True)
    stay = {place: replace(one, way=PlannedWay.LEAVE) for place, one in done.items()}
    told(draining, advanced(draining, _S.COMPLETED, steps=stay))


def test_a_return_uncordons_its_node() -> None:
    state = cluster(record("a", node="n2"))
    state = told(state, c.CordonNode(node="n1"))
    back = replace(step("a"), target="n1")
    new = operation(back, kind=OperationKind.RETURN_VMS, source="", target="n1")
    assert "n1" in told(state, c.BeginPlan(operation=new)).cordons
    assert "n1" not in told(state, c.BeginPlan(operation=new, uncordon=True)).cordons


def test_a_plan_ends_with_its_node(draining: ClusterState) -> None:
    state = told(draining, moved(draining, "a"))
    state = told(state, c.RemoveMember(name="n1", id=0, data_lost=True))
    one = state.operations["d1"]
    assert (one.state, one.message, one.leftovers) == (_S.FAILED, "n1 is gone", ())


def test_no_node_speaks_of_it_as_of_a_move(draining: ClusterState) -> None:
    said = c.AdvanceOperation(id="d1", seen=_S.PREPARING, state=_S.FAILED)
    assert refused(draining, said).code is Code.FAILED_PRECONDITION
    assert refused(draining, c.ResolveOperation(id="d1")).code is Code.FAILED_PRECONDITION


def test_a_move_is_remembered_until_its_plan_knows_the_end(
    draining: ClusterState, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(operation_table, "FINISHED_RETAINED", 1)
    state = told(draining, moved(draining, "a"))
    over = replace(state.operations["m-a"], state=_S.COMPLETED)
    state = operation_table.put(state, over)
    for number in range(3):
        old = replace(over, id=f"old-{number}", part_of=UNSET)
        state = operation_table.add(state, old)
    assert "m-a" in state.operations
    assert sum(one.ended for one in state.operations.values()) < 4


def test_a_step_that_is_none_is_refused(draining: ClusterState) -> None:
    assert refused(draining, advanced(draining, steps={5: step("a")})).code is Code.INVALID_ARGUMENT
    new = told(draining, advanced(draining, steps={2: step("c")}))
    assert len(steps(new)) == 3
