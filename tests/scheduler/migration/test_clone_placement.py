"""The node of a clone, from the request until the clone may start."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.placement import PlacementRules, PlacementSpec, Strategy
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmReport
from blixard.model.vm import DesiredState, Power, VmSpec, VmState
from blixard.scheduler.migration.clone_placement import plan_clone_migration, waiting_message
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from blixard.state.cluster import ClusterState
from blixard.state.migration import operations
from blixard.state.tables import vms as vm_table
from tests.state.vm.test_record_fates import BASE, commit, state_with

APART = PlacementSpec(apart=("db",))


def creation(state: ClusterState, name: str, on_node: str = "", **fields: Any) -> c.CreateVm:
    desired = DesiredVm(
        spec=VmSpec(name=name, **fields),
        given=frozenset(fields),
        state=DesiredState.STARTED,
        clone_of=BASE.name,
        on_node=on_node,
    )
    body = plan_vm(state, desired).body
    assert isinstance(body, c.CreateVm)
    return replace(body, vm=replace(body.vm, uuid=name))


def with_clones(state: ClusterState, names: str, **fields: Any) -> ClusterState:
    for name in names:
        state = commit(state, creation(state, name, **fields))
    rebuilt = vm_table.with_all_vms(state, state.vms.values())
    assert (state.loads, state.groups) == (rebuilt.loads, rebuilt.groups)
    return state


def nodes(state: ClusterState, names: str) -> list[str]:
    return [state.vms[name].clone_target or state.vms[name].node for name in names]


def with_copied_clone() -> ClusterState:
    report = c.ReportVm(uuid="a", report=VmReport(state=VmState.STOPPED, power_generation=1))
    return commit(with_clones(state_with(), "a", on_node="n2"), c.CloneMade(uuid="a"), report)


def test_local_clones_without_rules_stay() -> None:
    assert nodes(with_clones(state_with(), "abc"), "abc") == ["n1"] * 3


@pytest.mark.parametrize("rules", [APART, PlacementSpec(prefer_apart=("db",))])
def test_unfinished_clones_keep_apart(rules: PlacementSpec) -> None:
    assert nodes(with_clones(state_with(), "abc", placement=rules), "abc") == ["n1", "n2", "n3"]


def test_requested_rules_that_leave_no_node_fail_the_request() -> None:
    with pytest.raises(BlixardError, match="apart db keeps VM d off"):
        with_clones(state_with(), "abcd", placement=APART)


def test_concurrent_clones_cannot_choose_the_same_node() -> None:
    state = state_with()
    with pytest.raises(BlixardError) as caught:
        commit(state, *(creation(state, name, placement=APART) for name in "ab"))
    assert caught.value.code is Code.CONFLICT


@pytest.mark.parametrize("strategy", [Strategy.MOST_FREE, Strategy.SPREAD])
def test_unfinished_clones_count_on_their_targets(strategy: Strategy) -> None:
    state = replace(state_with(), placement_rules=PlacementRules(strategy=strategy))
    for name in ("n2", "n3"):
        labelled = replace(state.nodes[name], labels={"disk": "ssd"})
        state = vm_table.with_nodes(state, state.nodes.insert(name, labelled))
    state = with_clones(state, "abcd", placement=PlacementSpec(node_labels={"disk": "ssd"}))
    assert Counter(nodes(state, "abcd")) == {"n2": 2, "n3": 2}


def test_a_full_node_still_copies_the_disks() -> None:
    state = replace(state_with(), placement_rules=PlacementRules(enforced=True))
    assert nodes(with_clones(state, "abc", memory_mib=2500), "abc") == ["n1", "n2", "n3"]


def test_a_blocked_clone_waits_until_its_node_becomes_its_home() -> None:
    state = commit(with_copied_clone(), c.CordonNode(node="n2"))
    vm = state.vms["a"]
    assert (vm.state, plan_clone_migration(state, vm)) == (VmState.CREATING, None)
    assert "n2 is cordoned" in waiting_message(state, vm)
    home = DesiredVm(spec=vm.spec, given=frozenset(), state=DesiredState.PRESENT, home="n1")
    assert commit(state, plan_vm(state, home).body).vms["a"].state is VmState.STARTING


def test_a_failed_migration_does_not_start_the_clone() -> None:
    state = with_copied_clone()
    body = plan_clone_migration(state, state.vms["a"])
    assert body is not None
    state = commit(state, replace(body, operation=replace(body.operation, id="m")))
    state = operations.fail_migration(state, state.operations["m"], "the link failed")
    assert (state.vms["a"].state, state.vms["a"].settled) == (VmState.CREATING, True)
    vm = operations.without_node(state, "n2").vms["a"]
    assert (vm.state, vm.power) == (VmState.STOPPED, Power.STOPPED)
