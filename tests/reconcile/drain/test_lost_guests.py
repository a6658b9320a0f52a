"""A batch operation does not report a guest as migrated if the guest has lost its memory."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationState,
    PlannedWay,
    StepState,
)
from blixard.model.replicated import commands as c
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.reconcile.drain.steps import ATTEMPTS_MAX
from blixard.state import failover
from blixard.state.migration.drain import is_cleanly_drained
from blixard.state.tables import operations as operation_table
from blixard.state.tables import vms as vm_table
from tests.reconcile.drain.test_plan import Leader, drain
from tests.state.migration.test_drain import operation, step
from tests.state.migration.test_operations import told
from tests.state.placement.test_cordons import cluster, record


def fail_over(leader: Leader, name: str, target: str) -> None:
    if name in leader.migrations:
        leader.end(name, OperationState.FAILED, "the lease has expired")
    state = replace(leader.state, clock_ms=leader.state.clock_ms + 1)
    vm = failover.record_after_failover(
        state, state.vms[name], StandbyRecord(node=target), Power.RUNNING
    )
    leader.state = vm_table.put(state, vm)


@pytest.mark.parametrize("failed_attempts", [0, ATTEMPTS_MAX - 1])
def test_drain_fails_if_running_and_waiting_steps_fail_over(failed_attempts: int) -> None:
    leader = drain(replace(step("a"), attempts=failed_attempts), step("b"), at_once=1)
    leader.advance()
    for name in "ab":
        fail_over(leader, name, "n2")
    ended = leader.advance()
    assert ended.state is OperationState.FAILED
    for name in "ab":
        assert leader.steps[name].state is StepState.FAILED
        assert f"VM {name} was not migrated: the VM failed over from n1 to n2" in ended.message
    assert not is_cleanly_drained(leader.state, "n1")


def test_failover_is_no_clean_shutdown() -> None:
    leader = drain(step("a", PlannedWay.SHUT_DOWN))
    leader.advance()
    fail_over(leader, "a", "n2")
    assert leader.advance().state is OperationState.FAILED


def test_return_does_not_count_a_failover_to_its_target() -> None:
    planned = replace(step("a"), target="n1")
    batch = operation(planned, kind=OperationKind.RETURN_VMS, source="", target="n1")
    leader = Leader(cluster(record("a", node="n2")), batch)
    fail_over(leader, "a", "n1")
    assert leader.advance().message.startswith("0 VMs migrated; a was not migrated: the VM failed")


def test_failover_after_the_migration_does_not_fail_the_drain() -> None:
    leader = drain(replace(step("a"), target="n2"))
    leader.advance()
    leader.end("a", OperationState.COMPLETED)
    fail_over(leader, "a", "n3")
    assert leader.advance().message == "1 VM migrated"
    assert is_cleanly_drained(leader.state, "n1")


def test_live_migration_that_ended_with_a_restart_fails_the_drain() -> None:
    leader = drain(step("a"))
    leader.advance()
    resolved = replace(leader.migrations["a"], way=MigrationWay.RESTART)
    leader.state = operation_table.put(leader.state, resolved)
    leader.end("a", OperationState.COMPLETED)
    ended = leader.advance()
    assert ended.state is OperationState.FAILED
    assert "the guest was restarted on" in ended.message


def test_summary_gives_the_failure_of_an_earlier_attempt() -> None:
    leader, crash = drain(step("a")), "the guest's process had exited and was restarted"
    leader.advance()
    leader.end("a", OperationState.FAILED, crash)
    leader.advance()
    leader.end("a", OperationState.COMPLETED)
    assert leader.advance().message == f"1 VM migrated; an earlier attempt for a failed: {crash}"


def test_guest_that_has_not_resumed_is_not_counted() -> None:
    leader = drain(replace(step("a"), target="n2"), deadline_age_ms=5)
    leader.advance()
    for node, state in (("n2", OperationState.TRANSFERRING), ("n1", OperationState.COMPLETING)):
        leader._report_migration(leader.migrations["a"].id, node, state)
    leader.state = told(leader.state, c.NoteSilence(node="n2", silent=True))
    assert leader.advance(age_ms=5).message.startswith(
        "0 VMs migrated; a has left the node, but its migration has not ended: waiting for n2"
    )
