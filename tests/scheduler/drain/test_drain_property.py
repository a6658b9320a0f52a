"""A drain plan has a step for each guest, and no step violates a rule."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from blixard.model.operation import PlannedWay, Unmovable
from blixard.model.placement import PlacementSpec
from blixard.scheduler.drain.batch import BatchOptions
from blixard.scheduler.drain.drain import plan_drain
from blixard.state.cluster import ClusterState
from blixard.state.placement import capacity
from blixard.state.placement.affinity import affinity_blocker
from blixard.state.tables import vms as vm_table
from tests.scheduler.drain.test_drain import cluster, steps
from tests.scheduler.placement.test_placement import with_vms

NODES = ("a", "b", "c", "d")
GROUPS = ("", "x", "y")
VMS = st.lists(
    st.tuples(
        st.sampled_from(NODES),
        st.integers(min_value=64, max_value=4096),
        st.sampled_from(GROUPS),
        st.sampled_from(GROUPS),
    ),
    min_size=1,
    max_size=14,
)


def build_cluster(vms: list[tuple[str, int, str, str]]) -> ClusterState:
    """Return a cluster with those VMs that satisfy the rules on their given node."""
    state = cluster(*NODES)
    for number, (node, memory_mib, apart, together) in enumerate(vms):
        rule = PlacementSpec(
            apart=(apart,) if apart else (), together=(together,) if together else ()
        )
        name = f"vm{number}"
        new = with_vms(state, {name: node}, memory_mib=memory_mib, placement=rule)
        vm = new.vm(name)
        assert vm is not None
        if not affinity_blocker(state, vm, node) and not capacity.capacity_blocker(state, node, vm):
            state = new
    return state


@settings(deadline=None)  # a slow machine is not a failure
@given(vms=VMS)
def test_each_step_satisfies_every_rule_when_it_runs(
    vms: list[tuple[str, int, str, str]],
) -> None:
    state = build_cluster(vms)
    on_source = {vm.name for vm in state.vms_on("a")}
    if not on_source:
        return
    planned = steps(plan_drain(state, "a", BatchOptions(), unmovable=Unmovable.LEAVE))
    assert planned.keys() == on_source
    for step in planned.values():
        vm = state.vms[step.vm]
        if step.way is PlannedWay.LEAVE:
            assert step.reason
            continue
        assert step.target in set(NODES) - {"a"}
        assert not capacity.capacity_blocker(state, step.target, vm)
        others = {vm.uuid for vm in state.vms_on("a")}  # these migrate later, or cannot migrate
        assert not affinity_blocker(state, vm, step.target, others)
        state = vm_table.put(state, replace(vm, node=step.target))
