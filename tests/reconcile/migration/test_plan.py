"""What a node does next for an operation, as the state says it."""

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
MOVE = OperationRecord(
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
def test_each_end_has_its_part(state: OperationState, source: Step, target: Step) -> None:
    one = replace(MOVE, state=state)
    assert [next_step(one, VM, node) for node in ("n1", "n2", "n3")] == [
        source,
        target,
        Step.NOTHING,
    ]


@pytest.mark.parametrize("state", sorted(ENDED))
def test_who_has_something_left_removes_it(state: OperationState) -> None:
    one = replace(MOVE, state=state, left_on=("n2",))
    steps = [next_step(one, gone, node) for gone in (VM, None) for node in ("n1", "n2")]
    assert steps == [Step.NOTHING, Step.CLEAN_UP] * 2


def test_what_is_cancelled_before_it_begins_is_given_up() -> None:
    one = replace(MOVE, cancel=True)
    assert next_step(one, VM, "n1") is Step.GIVE_UP
    assert next_step(one, VM, "n2") is Step.NOTHING
    # The source finds out first where the guest is.
    assert next_step(replace(one, state=S.TRANSFERRING), VM, "n1") is Step.SEND


def test_why_a_vm_stays() -> None:
    assert abort_reason(MOVE, VM) == ""
    assert abort_reason(replace(MOVE, cancel=True), VM) == "cancelled by order"
    assert abort_reason(MOVE, replace(VM, deleting=True)) == "VM web1 is to be deleted"
    ordered = replace(VM, power=Power.RUNNING, power_generation=1)
    assert abort_reason(MOVE, ordered) == "VM web1 got another order meanwhile: running"
    reset = replace(ordered, action=PowerAction.RESET)
    assert abort_reason(MOVE, reset) == "VM web1 got another order meanwhile: reset"
    assert abort_reason(replace(MOVE, way=MigrationWay.OFFLINE), ordered) == ""


@pytest.mark.parametrize(
    ("way", "runs", "stands", "off"),
    [
        (MigrationWay.LIVE, True, False, True),  # its worker switches it off, as was ordered
        (MigrationWay.RESTART, True, False, False),
        (MigrationWay.OFFLINE, False, False, False),
    ],
)
def test_what_the_target_lets_run(
    way: MigrationWay, *, runs: bool, stands: bool, off: bool
) -> None:
    one = replace(MOVE, way=way)
    powers = (Power.RUNNING, Power.PAUSED, Power.STOPPED)
    found = [should_run_on_target(one, replace(VM, power=power)) for power in powers]
    assert found == [runs, stands, off]
    assert not should_run_on_target(one, replace(VM, power=Power.RUNNING, deleting=True))
