"""Runs a sample of the drain simulation, `python -m tests.system.sim.drains`."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from blixard.model.operation import OperationRecord, StepRecord, StepState
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.drain import plan as drain_plan
from blixard.reconcile.drain import steps as drain_steps
from blixard.state.cluster import ClusterState
from blixard.state.migration import drain as drain_rules
from tests.system.sim.drains.__main__ import drains


@pytest.mark.parametrize("first", [1, 11])
@pytest.mark.slow
def test_every_drain_ends_and_no_guest_is_lost(first: int) -> None:
    outcomes = [drains(seed) for seed in range(first, first + 10)]
    assert not [outcome for outcome in outcomes if outcome.violation]
    assert sum(outcome.completed for outcome in outcomes) > 0


def test_drain_ends_when_a_host_reboots_while_a_vm_starts() -> None:
    """Regression seed: the VM's start and the drain waited for each other."""
    assert not drains(500109).violation


def test_drain_that_leaves_a_vm_behind_is_found() -> None:
    """Planted bug: the leader marks a running migration as done and skips the final check."""

    def mark_running_step_done(
        state: ClusterState, operation: OperationRecord, step: StepRecord
    ) -> StepRecord:
        begun = step.state is StepState.RUNNING
        return (
            replace(step, state=StepState.DONE)
            if begun
            else drain_steps.refresh_step(state, operation, step)
        )

    def no_remaining_vms(state: ClusterState, operation: OperationRecord) -> list[VmRecord]:
        return []

    with (
        patch.object(drain_plan, "refresh_step", mark_running_step_done),
        patch.object(drain_plan, "remaining_vms", no_remaining_vms),
        patch.object(drain_rules, "remaining_vms", no_remaining_vms),
    ):
        assert any("which was drained" in drains(seed).violation for seed in range(1, 40))
