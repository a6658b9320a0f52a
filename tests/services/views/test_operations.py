"""The view of a batch operation while its migrations are in progress."""

from __future__ import annotations

from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    PlanRecord,
    Progress,
    StepRecord,
    StepState,
)
from blixard.services.views.operations import operation_view
from blixard.state.cluster import ClusterState

MIB = 1 << 20
MIGRATION = OperationRecord(
    id="",
    kind=OperationKind.MIGRATE_VM,
    vm="",
    name="",
    source="n1",
    target="n2",
    way=MigrationWay.LIVE,
    created_at_ms=0,
    since_ms=10_000,
)


def step(name: str, state: StepState, **overrides: str | int) -> StepRecord:
    way = PlannedWay.LIVE
    return StepRecord(vm=name, name=name, way=way, state=state, **overrides)  # type: ignore[arg-type]


def test_progress_combines_started_migrations_with_planned_sizes() -> None:
    finished = Progress(bytes_done=100 * MIB, bytes_total=100 * MIB, bytes_per_second=10 * MIB)
    migrations = {
        "done": replace(
            MIGRATION, state=OperationState.COMPLETED, progress=replace(finished, downtime_ms=70)
        ),
        "now": replace(
            MIGRATION,
            state=OperationState.TRANSFERRING,
            progress=Progress(30 * MIB, 90 * MIB, 20 * MIB, 50),
        ),
    }
    steps = (
        step("a", StepState.DONE, operation="done", bytes=80 * MIB),
        step("b", StepState.RUNNING, operation="now", bytes=80 * MIB),
        step("c", StepState.WAITING, bytes=60 * MIB),
    )
    drain = replace(
        MIGRATION, kind=OperationKind.DRAIN_NODE, target="", plan=PlanRecord(steps=steps)
    )
    state = ClusterState(operations=HashTrieMap(migrations))
    view = operation_view(drain, state)
    assert [item.bytes // MIB for item in view.steps] == [100, 90, 60]
    assert view.progress == Progress(130 * MIB, 250 * MIB, 20 * MIB, 70)
    assert view.seconds_left == 6
    waiting = replace(drain, plan=PlanRecord(steps=steps[::2]))
    assert operation_view(waiting, state).seconds_left == 6, "at the last migration's rate"
    assert operation_view(replace(drain, state=OperationState.CANCELLED), state).seconds_left == 0
