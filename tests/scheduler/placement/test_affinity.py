"""Placement groups and labels: which nodes they leave a VM, and what is said of that."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.command import FEATURE_LEVEL, Body, Command, CreateVm
from blixard.model.errors import Code
from blixard.model.operation import MigrationWay
from blixard.model.placement import CordonRecord, PlacementSpec, Strategy
from blixard.scheduler.migration.plan import MigrationRequest, choose_target, plan_migration
from blixard.state.apply import ApplyResult, apply
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.scheduler.placement.test_placement import cluster, having, new_vm, refusal


def placed(**rules: Any) -> dict[str, PlacementSpec]:
    return {"placement": PlacementSpec(**rules)}


def test_apart_and_together() -> None:
    state = having(cluster("a", "b", "c"), {"web1": "a", "web2": "c"}, **placed(apart=("web",)))
    assert new_vm(state, asked="a", **placed(apart=("web",))).node == "b"
    assert new_vm(state, asked="a", **placed(together=("web",))).node == "b", "another list"
    state = having(cluster("a", "b", "c"), {"db1": "c"}, memory_mib=4096, **placed(together=("s",)))
    assert new_vm(state, asked="a", **placed(together=("s",))).node == "c"


def test_wishes_hold_where_they_can() -> None:
    state = having(cluster("a", "b"), {"web1": "a"}, **placed(prefer_apart=("web",)))
    state = having(state, {"other": "b"}, memory_mib=4096)
    assert new_vm(state, **placed(prefer_apart=("web",))).node == "b", "though it is fuller"
    assert new_vm(state, memory_mib=4096, **placed(prefer_apart=("web",))).node == "a"
    state = having(cluster("a", "b"), {"db1": "b"}, **placed(prefer_together=("shop",)))
    assert new_vm(state, **placed(prefer_together=("shop",))).node == "b"
    assert new_vm(state, memory_mib=7500, **placed(prefer_together=("shop",))).node == "a"


def test_labels() -> None:
    state = cluster("a", "b", labels={"disk": "hdd"})
    ssd = replace(state.nodes["b"], labels={"disk": "ssd", "rack": "1"})
    state = replace(state, nodes=state.nodes.insert("b", ssd))
    assert new_vm(state, asked="a", **placed(node_labels={"disk": "ssd"})).node == "b"
    refused = refusal(state, **placed(node_labels={"disk": "ssd", "rack": "2"}))
    assert str(refused) == (
        "spec.placement.node_labels: no node can take VM new: "
        "a: node a has no label disk=ssd (it has disk=hdd), rack=2; "
        "b: node b has no label rack=2 (it has rack=1)"
    )


def test_rules_that_leave_no_node_are_named_with_their_vms() -> None:
    state = having(cluster("a", "b"), {"web1": "a", "web2": "b"}, **placed(apart=("web",)))
    assert str(refusal(state, **placed(apart=("web",)))) == (
        "spec.placement: placement.apart web keeps VM new off node a, which has web1; "
        "placement.apart web keeps VM new off node b, which has web2: "
        "add a node, or make it prefer_apart"
    )
    state = having(cluster("a", "b"), {"db1": "a"}, **placed(apart=("ha",), together=("shop",)))
    assert str(refusal(state, **placed(apart=("ha",), together=("shop",)))) == (
        "spec.placement: placement.together shop keeps VM new on node a, which has db1; "
        "placement.apart ha keeps VM new off node a, which has db1: take it out of one of them"
    )
    state = having(state, {"db2": "b"}, **placed(together=("bank",)))
    assert str(refusal(state, **placed(together=("shop", "bank")))) == (
        "spec.placement: placement.together bank keeps VM new on node b, which has db2; "
        "placement.together shop keeps VM new on node a, which has db1: take it out of one of them"
    )


def test_another_tenants_group_is_another_one() -> None:
    state = having(cluster("a", "b"), {"web1": "a"}, **placed(apart=("web",)))
    theirs = replace(state.vms["u-web1"], tenant="shop")
    state = vm_table.put(state, theirs)
    assert new_vm(state, asked="a", memory_mib=32, **placed(apart=("web",))).node == "b"
    state = having(state, {"x": "b"}, memory_mib=4096)
    assert new_vm(state, **placed(apart=("web",))).node == "a"


def target(state: ClusterState, vm: str, **more: Any) -> str:
    """Where a VM would go, shut down for that."""
    return choose_target(state, state.vms[f"u-{vm}"], MigrationWay.RESTART, **more).node


def cordoned(state: ClusterState, node: str) -> ClusterState:
    return replace(state, cordons=HashTrieMap({node: CordonRecord(node=node)}))


def test_those_that_are_together_follow_each_other_out_of_a_cordoned_node() -> None:
    """The first one goes where there is room for all."""
    state = cluster("a", "b", "c", strategy=Strategy.LEAST_FREE)
    state = having(state, {"web": "a", "db": "a"}, **placed(together=("shop",)))
    state = having(state, {"b1": "b"}, memory_mib=6000)
    state = having(state, {"c1": "c"}, memory_mib=5000)
    assert target(state, "web") == "", "the other one is to stay"
    refused = choose_target(state, state.vms["u-web"], MigrationWay.RESTART).refusals["b"]
    assert refused.message == (
        "placement.together shop keeps VM web on node a, which has db; force overrides that"
    )
    assert target(state, "web", force=True) == "b"
    assert target(state, "web", migrating_vms={"u-db"}) == "c"
    away = cordoned(state, "a")
    assert target(away, "web") == "c"
    away = vm_table.put(away, replace(away.vms["u-web"], node="c"))
    assert target(away, "db") == "c", "where the first one is"


def test_those_that_are_together_go_home_one_by_one() -> None:
    state = having(cluster("a", "b", "c"), {"web": "a", "db": "a"}, **placed(together=("shop",)))
    for vm in list(state.vms.values()):
        state = vm_table.put(state, replace(vm, home="b"))
    assert target(state, "web") == "b"
    refused = choose_target(state, state.vms["u-web"], MigrationWay.RESTART, explain=True).refusals
    assert refused["c"].message == (
        "placement.together shop keeps VM web on node a, which has db, or node b, which is their "
        "home; force overrides that"
    )


def test_a_vm_on_its_way_counts_where_it_goes() -> None:
    state = having(cluster("a", "b", "c"), {"web1": "a", "web2": "a"}, **placed(apart=("web",)))
    move = plan_migration(state, MigrationRequest(vm="web1", target="b", offline=True))
    first = replace(move, operation=replace(move.operation, id="o1"))
    assert target(state, "web2") == "b", "before it is decided"
    late = plan_migration(state, MigrationRequest(vm="web2", target="b", offline=True))
    forced = plan_migration(
        having(state, {"web3": "b"}, **placed(apart=("web",))), _insisting("web2")
    )
    state, outcome = told(state, first)
    assert outcome.code is None
    assert target(state, "web2") == "c"
    _, outcome = told(state, replace(late, operation=replace(late.operation, id="o2")))
    assert (outcome.code, outcome.message) == (
        Code.CONFLICT,
        "placement.apart web keeps VM web2 off node b, which has web1",
    )
    _, outcome = told(state, replace(forced, operation=replace(forced.operation, id="o2")))
    assert outcome.code is None


def _insisting(vm: str) -> MigrationRequest:
    return MigrationRequest(vm=vm, target="b", offline=True, force=True)


def test_two_new_vms_that_are_apart_are_decided_one_after_the_other() -> None:
    state = cluster("a", "b")
    bodies = []
    for name in ("web1", "web2"):
        vm = replace(new_vm(state, **placed(apart=("web",))), name=name, uuid=f"u-{name}")
        bodies.append(CreateVm(vm=vm))
    state, first = told(state, bodies[0])
    _, second = told(state, bodies[1])
    assert (first.code, second.code) == (None, Code.CONFLICT)
    assert new_vm(state, **placed(apart=("web",))).node == "b"


def told(state: ClusterState, body: Body) -> ApplyResult:
    return apply(state, Command(level=FEATURE_LEVEL, at_ms=1, age_ms=1, proposer="a", body=body))
