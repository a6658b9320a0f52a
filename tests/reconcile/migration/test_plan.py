"""The next step of each node in a migration, derived from the cluster state."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.operation import (
    ENDED,
    MigrationWay,
    OperationKind,
    OperationRecord,
    OperationState,
)
from blixard.model.vm import Power, PowerAction
from blixard.reconcile.migration.plan import Step, abort_reason, next_step, should_run_on_target
from tests.state.test_apply import vm

S = OperationState
MIGRATION = OperationRecord(
    id="o1",
    kind=OperationKind.MIGRATE_VM,
    vm="u1",
    name="web1",
    source="n1",
    target="n2",
    way=MigrationWay.LIVE,
)
VM = vm(moving="o1")


@pytest.mark.parametrize(
    ("state", "source", "target"),
    [
        (S.PREPARING, Step.NOTHING, Step.RECEIVE),
        (S.TRANSFERRING, Step.SEND, Step.WATCH),
        (S.SWITCHING, Step.SEND, Step.WATCH),
        (S.COMPLETING, Step.NOTHING, Step.RESUME),
    ],
)
def test_next_step_of_the_source_and_the_target(
    state: OperationState, source: Step, target: Step
) -> None:
    operation = replace(MIGRATION, state=state)
    assert [next_step(operation, VM, node) for node in ("n1", "n2", "n3")] == [
        source,
        target,
        Step.NOTHING,
    ]


@pytest.mark.parametrize("state", sorted(ENDED))
def test_node_with_leftovers_cleans_up(state: OperationState) -> None:
    operation = replace(MIGRATION, state=state, left_on=("n2",))
    steps = [next_step(operation, record, node) for record in (VM, None) for node in ("n1", "n2")]
    assert steps == [Step.NOTHING, Step.CLEAN_UP] * 2


def test_migration_cancelled_before_the_transfer_is_abandoned() -> None:
    operation = replace(MIGRATION, cancel=True)
    assert next_step(operation, VM, "n1") is Step.GIVE_UP
    assert next_step(operation, VM, "n2") is Step.NOTHING
    # During a transfer, the source must first find out where the guest is.
    assert next_step(replace(operation, state=S.TRANSFERRING), VM, "n1") is Step.SEND


def test_abort_reasons() -> None:
    assert abort_reason(MIGRATION, VM) == ""
    assert abort_reason(replace(MIGRATION, cancel=True), VM) == "cancelled on request"
    assert abort_reason(MIGRATION, replace(VM, deleting=True)) == "VM web1 is being deleted"
    start_requested = replace(VM, power=Power.RUNNING, power_generation=1)
    assert (
        abort_reason(MIGRATION, start_requested)
        == "VM web1 received another power request during the migration: running"
    )
    reset = replace(start_requested, action=PowerAction.RESET)
    assert (
        abort_reason(MIGRATION, reset)
        == "VM web1 received another power request during the migration: reset"
    )
    assert abort_reason(replace(MIGRATION, way=MigrationWay.OFFLINE), start_requested) == ""


@pytest.mark.parametrize(
    ("way", "if_running", "if_paused", "if_stopped"),
    [
        (MigrationWay.LIVE, True, False, True),  # the VM's worker then stops the guest
        (MigrationWay.RESTART, True, False, False),
        (MigrationWay.OFFLINE, False, False, False),
    ],
)
def test_whether_the_target_runs_the_guest(
    way: MigrationWay, *, if_running: bool, if_paused: bool, if_stopped: bool
) -> None:
    operation = replace(MIGRATION, way=way)
    powers = (Power.RUNNING, Power.PAUSED, Power.STOPPED)
    found = [should_run_on_target(operation, replace(VM, power=power)) for power in powers]
    assert found == [if_running, if_paused, if_stopped]
    assert not should_run_on_target(operation, replace(VM, power=Power.RUNNING, deleting=True))
