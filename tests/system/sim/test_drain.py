"""Simulated hosts that are emptied: a sample of what `python -m tests.system.sim.drains` goes
through.
"""

from __future__ import annotations

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from blixard.model.operation import OperationRecord, StepRecord, StepState
from blixard.model.record import VmRecord
from blixard.reconcile.drain import plan as drain_plan
from blixard.reconcile.drain import steps as drain_steps
from blixard.state.cluster import ClusterState
from blixard.state.migration import drain as drain_rules
from tests.system.sim.drains.__main__ import drains


@pytest.mark.parametrize("first", [1, 11])
@pytest.mark.slow
def test_whatever_is_drawn_each_drain_ends_and_no_guest_is_lost(first: int) -> None:
    outcomes = [drains(seed) for seed in range(first, first + 10)]
    assert not [outcome for outcome in outcomes if outcome.violation]
    assert sum(outcome.completed for outcome in outcomes) > 0


def test_what_was_wrong_once_holds() -> None:
    """A VM whose host booted in the middle of its start and its drain waited for each other."""
    assert not drains(500109).violation


def test_a_host_that_is_not_empty_is_found() -> None:
    """Whoever leads takes a move that has begun for one that is over, and nobody checks."""

    def followed(state: ClusterState, one: OperationRecord, step: StepRecord) -> StepRecord:
        begun = step.state is StepState.RUNNING
        return (
            replace(step, state=StepState.DONE)
            if begun
            else drain_steps.refresh_step(state, one, step)
        )

    def still_there(state: ClusterState, one: OperationRecord) -> list[VmRecord]:
        return []

    with (
        patch.object(drain_plan, "refresh_step", followed),
        patch.object(drain_plan, "remaining_vms", still_there),
        patch.object(drain_rules, "remaining_vms", still_there),
    ):
        assert any("which is empty" in drains(seed).violation for seed in range(1, 40))
