"""Rebalancing plans few migrations, each of which is worthwhile and violates no rule."""

from __future__ import annotations

from typing import Any

import hypothesis.strategies as st
import pytest
from hypothesis import given, settings
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.maintenance import MaintenanceLock
from blixard.model.operation import MigrationWay, PlannedWay, StepRecord
from blixard.model.placement import CordonRecord, PlacementSpec, Strategy
from blixard.model.replicated.records import VmReport
from blixard.model.vm import Power, VmState
from blixard.scheduler.drain.balance import BALANCED_SPREAD_PERCENT, select_rebalance_steps
from blixard.scheduler.migration.plan import migration_objections
from blixard.scheduler.placement.filters import placement_violation
from blixard.state.cluster import ClusterState
from blixard.state.placement.capacity import node_capacity
from blixard.state.tables import vms as vm_table
from tests.scheduler.placement import test_placement
from tests.scheduler.placement.test_placement import with_vms
from tests.scheduler.placement.test_platform import OLD

WEB = PlacementSpec(apart=("web",))


def cluster(*nodes: str, **options: Any) -> ClusterState:
    """Return nodes of 8 GiB that support live migration between each other."""
    return test_placement.cluster(*nodes, accelerator="kvm", offer=OLD.offer, **options)


def targets(state: ClusterState, **options: Any) -> dict[str, str]:
    return {step.name: step.target for step in select_rebalance_steps(state, **options)}


def test_vms_migrate_from_the_fullest_node_to_the_emptiest() -> None:
    state = with_vms(cluster("a", "b", "c"), {f"a{at}": "a" for at in range(6)})
    state = with_vms(state, {"b1": "b"})
    steps = select_rebalance_steps(state)
    assert sorted(step.target for step in steps) == ["b", "c", "c"]
    assert steps[0].reason == (
        "memory use of node a goes from 82.2 % to 68.5 %, and of node c from 0.0 % to 13.7 %"
    )
    assert {step.way for step in steps} == {PlannedWay.LIVE}
    assert len(select_rebalance_steps(state, max_migrations=1)) == 1


def test_nearly_balanced_cluster_is_left_unchanged() -> None:
    state = with_vms(cluster("a", "b"), {"a1": "a", "a2": "a", "b1": "b"})
    assert targets(state) == {}, "the target would become just as full"
    assert targets(with_vms(cluster("a", "b"), {"a1": "a"})) == {}, (
        "the gain does not justify copying a disk"
    )


def test_small_vms_are_rebalanced_too() -> None:
    state = with_vms(cluster("a", "b"), {f"a{at}": "a" for at in range(40)}, memory_mib=64)
    assert len(targets(state)) == 15, "until the nodes are nearly balanced"


def test_rule_violations_are_repaired_first_and_never_introduced() -> None:
    state = with_vms(cluster("a", "b", "c"), {"web1": "a", "web2": "a"}, placement=WEB)
    state = with_vms(state, {"web3": "b"}, placement=WEB)
    (step,) = select_rebalance_steps(state)
    assert (step.name, step.target) == ("web1", "c")
    assert step.reason == (
        "placement.apart web keeps VM web1 off node a, which has web2; node c satisfies the "
        "placement rules"
    )
    full = with_vms(cluster("a", "b"), {"web1": "a"}, placement=WEB, memory_mib=6000)
    assert targets(with_vms(full, {"web2": "b"}, placement=WEB)) == {}
    near = PlacementSpec(prefer_together=("near",))
    state = with_vms(cluster("a", "b"), {"x1": "a", "x2": "a"}, placement=near, memory_mib=3000)
    assert targets(state) == {}, "soft affinity is respected too"


@pytest.mark.parametrize(
    "changes",
    [
        {"home": "a"},
        {"power": Power.STOPPED, "report": VmReport(state=VmState.STOPPED, power_generation=1)},
        {"power_generation": 2},
    ],
)
def test_pinned_stopped_and_busy_vms_are_not_migrated(changes: dict[str, Any]) -> None:
    state = with_vms(cluster("a", "b"), {"a1": "a", "a2": "a"}, memory_mib=3000)
    assert len(targets(state)) == 1
    for vm in list(state.vms.values()):
        state = vm_table.put(state, replace(vm, **changes))
    assert targets(state) == {}


def test_exclusions_and_the_packing_strategy_are_respected() -> None:
    state = with_vms(cluster("a", "b"), {"a1": "a", "a2": "a"}, memory_mib=3000)
    assert targets(state, unmovable_vms={"u-a1"}) == {"a2": "b"}
    assert targets(state, unmovable_vms={"u-a1"}, excluded_nodes={"u-a2": {"b"}}) == {}
    packed = replace(state.placement_rules, strategy=Strategy.LEAST_FREE)
    assert targets(replace(state, placement_rules=packed)) == {}, (
        "this strategy fills nodes on purpose"
    )


placements = st.sampled_from(
    [PlacementSpec(), WEB, PlacementSpec(together=("db",)), PlacementSpec(node_labels={"x": "1"})]
)
vms = st.tuples(st.sampled_from("abcd"), st.integers(1, 30), placements, st.booleans())


@settings(max_examples=200, deadline=None)
@given(st.lists(vms, max_size=14), st.sets(st.sampled_from("abcd"), max_size=2))
def test_each_migration_is_allowed_and_improves_the_balance(
    specs: list[tuple[str, int, PlacementSpec, bool]], cordoned: set[str]
) -> None:
    state = cluster("a", "b", "c", "d")
    for at, (node, size, placement, pinned) in enumerate(specs):
        state = with_vms(state, {f"v{at}": node}, memory_mib=size * 100, placement=placement)
        home = node if pinned else UNSET
        state = vm_table.put(state, replace(state.vms[f"u-v{at}"], home=home))
    cordons = {node: CordonRecord(node=node) for node in cordoned}
    state = replace(state, cordons=HashTrieMap(cordons))
    for _ in range(5):
        steps = select_rebalance_steps(state)
        assert len({step.vm for step in steps}) == len(steps)
        for step in steps:
            state = check_and_apply(state, step, cordoned)
    assert select_rebalance_steps(state) == [], "rebalancing converges"


def test_node_of_the_maintenance_lock_gets_no_vm() -> None:
    state = with_vms(cluster("a", "b"), {f"v{at}": "a" for at in range(4)}, memory_mib=1500)
    assert select_rebalance_steps(state)
    lock = MaintenanceLock(owner="alice", nodes=("b",))
    assert select_rebalance_steps(replace(state, maintenance_lock=lock)) == []


def check_and_apply(state: ClusterState, step: StepRecord, cordoned: set[str]) -> ClusterState:
    vm = state.vms[step.vm]
    assert not {vm.node, step.target} & cordoned
    assert not list(migration_objections(state, vm, step.target, MigrationWay.LIVE))
    after = vm_table.put(state, replace(vm, node=step.target))
    fuller = _percent(state, vm.node)
    assert placement_violation(state, vm) or (
        fuller - _percent(state, step.target) >= BALANCED_SPREAD_PERCENT - 1
        and fuller >= max(_percent(after, vm.node), _percent(after, step.target))
    )
    return after


def _percent(state: ClusterState, node: str) -> int:
    capacity = node_capacity(state, node)
    return 100 * capacity.memory_mib // capacity.most_memory_mib
