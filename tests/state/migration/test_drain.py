"""State rules for batch operations such as a drain, including races between two leaders."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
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
from blixard.model.replicated import commands as c
from blixard.model.vm import Power
from blixard.services.views.records import status
from blixard.state.apply import apply
from blixard.state.audit import describe
from blixard.state.cluster import ClusterState
from blixard.state.tables import operations as operation_table
from tests.state.migration.test_operations import refused, told
from tests.state.placement.test_cordons import cluster, ordered, record

_S = OperationState


def operation(*steps: StepRecord, **overrides: Any) -> OperationRecord:
    plan = PlanRecord(
        steps=steps, **{key: overrides.pop(key) for key in ("at_once",) if key in overrides}
    )
    values = {
        "kind": OperationKind.DRAIN_NODE,
        "source": "n1",
        "target": "",
        "id": "d1",
    } | overrides
    return OperationRecord(vm="", name="", way=MigrationWay.LIVE, plan=plan, **values)


def step(name: str, way: PlannedWay = PlannedWay.LIVE) -> StepRecord:
    return StepRecord(vm=name, name=name, way=way)


def begin_migration(state: ClusterState, name: str, **overrides: Any) -> c.BeginMigration:
    """Return the command that starts a VM's migration as part of the drain."""
    values = {"id": f"m-{name}", "source": "n1", "target": "n2", "part_of": "d1"} | overrides
    migration = OperationRecord(
        kind=OperationKind.MIGRATE_VM, vm=name, name=name, way=MigrationWay.LIVE, **values
    )
    return c.BeginMigration(operation=migration, expect_revision=state.vms[name].revision)


def advance_drain(
    state: ClusterState, to: OperationState = _S.TRANSFERRING, **overrides: Any
) -> c.Body:
    return c.AdvancePlan(id="d1", state=to, turn=state.operations["d1"].turns, **overrides)


def steps(state: ClusterState) -> list[StepState]:
    plan = state.operations["d1"].plan
    return [step.state for step in plan.steps] if plan else []


@pytest.fixture
def draining() -> ClusterState:
    """A drain of n1 that migrates `a` and `b` one at a time."""
    state = cluster(record("a"), record("b"))
    return told(state, c.BeginPlan(operation=operation(step("a"), step("b"), at_once=1)))


def test_drain_plan_must_cover_every_running_guest() -> None:
    state = cluster(record("a"), record("b"), record("off", on=False))
    outcome = refused(state, c.BeginPlan(operation=operation(step("a"))))
    assert (outcome.code, "VM b" in outcome.message) == (Code.CONFLICT, True)
    told(state, c.BeginPlan(operation=operation(step("a"), step("b", PlannedWay.LEAVE))))


def test_only_one_drain_runs_at_a_time(draining: ClusterState) -> None:
    other = c.BeginPlan(operation=operation(id="d2", source="n2"))
    assert refused(draining, other).code is Code.FAILED_PRECONDITION
    assert refused(draining, other).reason == Reason.OPERATION_IN_PROGRESS
    ended = told(draining, advance_drain(draining, _S.CANCELLED))
    told(ended, other)


def test_migration_and_its_step_begin_together(draining: ClusterState) -> None:
    state = told(draining, begin_migration(draining, "a"))
    assert steps(state) == [StepState.RUNNING, StepState.WAITING]
    assert state.operations["d1"].state is _S.TRANSFERRING
    late = refused(state, advance_drain(draining))  # based on the state before the migration began
    assert late.code is Code.CONFLICT
    assert refused(state, begin_migration(state, "b")).code is Code.CONFLICT, "one at a time"


def test_no_migration_begins_after_cancellation(draining: ClusterState) -> None:
    state = told(draining, begin_migration(draining, "a"))
    state = told(state, c.CancelOperation(id="d1"))
    assert state.operations["m-a"].cancel is True
    assert refused(state, begin_migration(state, "b")).code is Code.CONFLICT
    assert refused(state, advance_drain(draining)).code is Code.CONFLICT


def test_uncordoning_cancels_a_drain(draining: ClusterState) -> None:
    state = told(draining, begin_migration(draining, "a"), c.UncordonNode(node="n1"))
    assert "n1" not in state.cordons
    assert (state.operations["d1"].cancel, state.operations["m-a"].cancel) == (True, True)


def test_vm_shut_down_by_a_drain_starts_when_its_node_is_uncordoned(draining: ClusterState) -> None:
    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    state = told(draining, advance_drain(draining, steps={0: off}, stop_timeout_seconds=7))
    vm = state.vms["a"]
    assert (vm.power, vm.settled, vm.stop_timeout_seconds) == (Power.STOPPED, False, 7)
    assert state.cordons["n1"].stopped == ("a",)
    assert "starts again when the node is uncordoned" in status(vm, state).message
    assert not status(state.vms["b"], state).message
    again = told(state, advance_drain(state, steps={0: off}))
    assert again.vms["a"].power_generation == vm.power_generation, "the stop is requested once"
    state = told(state, advance_drain(state, _S.FAILED), c.UncordonNode(node="n1"))
    assert state.vms["a"].power is Power.RUNNING
    assert state.cordons.get("n1") is None


def test_audit_log_names_the_vms_that_were_shut_down_and_started(draining: ClusterState) -> None:
    def audit_entry(state: ClusterState, body: c.Body) -> tuple[str, tuple[str, ...]]:
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, age_ms=1, proposer="n1", body=body)
        event = describe(state, command, *apply(state, command))
        return ("", ()) if event is None else (event.resource, event.fields)

    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    order = advance_drain(draining, steps={0: off})
    assert audit_entry(draining, order) == ("vm/a", ("operation=d1", "shut_down"))
    state = told(draining, order)
    assert audit_entry(
        state, advance_drain(state, steps={0: replace(off, state=StepState.DONE)})
    ) == ("", ())
    assert audit_entry(state, advance_drain(state, _S.FAILED)) == (
        "operation/d1",
        ("state=failed",),
    )
    assert audit_entry(state, c.UncordonNode(node="n1")) == ("node/n1", ("uncordoned", "starts=a"))


def test_vm_deleted_during_a_drain_is_not_started(draining: ClusterState) -> None:
    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    state = told(draining, advance_drain(draining, steps={0: off}), c.CancelOperation(id="d1"))
    state = told(state, c.DeleteVm(uuid="a", stop_force=True, stop_timeout_seconds=0))
    state = told(state, advance_drain(state, _S.CANCELLED))
    assert state.vms["a"].power is Power.STOPPED


def test_vm_stopped_after_the_uncordon_stays_stopped(draining: ClusterState) -> None:
    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    state = told(draining, advance_drain(draining, steps={0: off}), c.UncordonNode(node="n1"))
    assert state.vms["a"].power is Power.RUNNING
    state = told(state, ordered(state, "a", Power.STOPPED))
    state = told(state, advance_drain(state, _S.CANCELLED))
    assert state.vms["a"].power is Power.STOPPED


@pytest.mark.parametrize("cordoned_by_user", [False, True])
def test_cancelled_drain_restores_the_previous_state_of_its_node(cordoned_by_user: bool) -> None:
    state = cluster(record("a"))
    if cordoned_by_user:
        state = told(state, c.CordonNode(node="n1"))
    state = told(state, c.BeginPlan(operation=operation(step("a", PlannedWay.SHUT_DOWN))))
    off = replace(step("a", PlannedWay.SHUT_DOWN), state=StepState.RUNNING)
    state = told(state, advance_drain(state, steps={0: off}), c.CancelOperation(id="d1"))
    state = told(state, advance_drain(state, _S.CANCELLED))
    assert state.vms["a"].power is Power.RUNNING
    assert ("n1" in state.cordons) is cordoned_by_user
    if cordoned_by_user:
        assert state.cordons["n1"].stopped is UNSET, "a later stop is not the drain's"


def test_drain_completes_only_when_no_guest_runs_on_the_node(draining: ClusterState) -> None:
    done = {
        position: replace(step(name), state=StepState.DONE) for position, name in enumerate("ab")
    }
    early = refused(draining, advance_drain(draining, _S.COMPLETED, steps=done))
    assert (early.code, "VM a is on n1" in early.message) == (Code.CONFLICT, True)
    stay = {position: replace(item, way=PlannedWay.LEAVE) for position, item in done.items()}
    told(draining, advance_drain(draining, _S.COMPLETED, steps=stay))


def test_returning_vms_uncordons_the_node_on_request() -> None:
    state = cluster(record("a", node="n2"))
    state = told(state, c.CordonNode(node="n1"))
    back = replace(step("a"), target="n1")
    new = operation(back, kind=OperationKind.RETURN_VMS, source="", target="n1")
    assert "n1" in told(state, c.BeginPlan(operation=new)).cordons
    assert "n1" not in told(state, c.BeginPlan(operation=new, uncordon=True)).cordons


def test_drain_fails_when_its_node_is_removed(draining: ClusterState) -> None:
    state = told(draining, begin_migration(draining, "a"))
    state = told(state, c.RemoveMember(name="n1", id=0, data_lost=True))
    drain = state.operations["d1"]
    assert (drain.state, drain.message, drain.leftovers) == (
        _S.FAILED,
        "n1 was removed from the cluster",
        (),
    )


def test_migration_commands_are_refused_for_a_drain(draining: ClusterState) -> None:
    advance = c.AdvanceOperation(id="d1", seen=_S.PREPARING, state=_S.FAILED)
    assert refused(draining, advance).code is Code.FAILED_PRECONDITION
    assert refused(draining, c.ResolveOperation(id="d1")).code is Code.FAILED_PRECONDITION


def test_finished_migration_is_retained_until_its_drain_records_the_result(
    draining: ClusterState, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(operation_table, "FINISHED_RETAINED", 1)
    state = told(draining, begin_migration(draining, "a"))
    completed = replace(state.operations["m-a"], state=_S.COMPLETED)
    state = operation_table.put(state, completed)
    for number in range(3):
        old = replace(completed, id=f"old-{number}", part_of=UNSET)
        state = operation_table.add(state, old)
    assert "m-a" in state.operations
    assert sum(operation.ended for operation in state.operations.values()) < 4


def test_step_index_out_of_range_is_refused(draining: ClusterState) -> None:
    assert (
        refused(draining, advance_drain(draining, steps={5: step("a")})).code
        is Code.INVALID_ARGUMENT
    )
    new = told(draining, advance_drain(draining, steps={2: step("c")}))
    assert len(steps(new)) == 3
