"""A rebalance reports the placement rules that it cannot repair."""

from __future__ import annotations

from blixard.scheduler.drain.balance_plan import plan_rebalance
from blixard.scheduler.drain.batch import BatchOptions, BatchPlan
from tests.services.problems.test_rules import require_label
from tests.services.problems.world import World


def test_empty_plan_names_the_vm_that_no_node_can_take() -> None:
    world = World()
    assert plan_rebalance(world.state, BatchOptions()) == BatchPlan(None)
    require_label(world)
    body, (warning,), _ = plan_rebalance(world.state, BatchOptions())
    assert body is None
    assert "VM web violates" in warning and "lacks the label rack=a" in warning
