"""Affinity groups and node labels: the nodes that they allow, and the resulting errors."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import Code
from blixard.model.operation import MigrationWay
from blixard.model.placement import CordonRecord, PlacementSpec, Strategy
from blixard.model.replicated.commands import FEATURE_LEVEL, Body, Command, CreateVm
from blixard.scheduler.migration.plan import MigrationRequest, choose_target, plan_migration
from blixard.state.apply import ApplyResult, apply
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.scheduler.placement.test_placement import cluster, new_vm, refusal, with_vms


def placed(**rules: Any) -> dict[str, PlacementSpec]:
    return {"placement": PlacementSpec(**rules)}


def test_affinity_and_anti_affinity() -> None:
    state = with_vms(cluster("a", "b", "c"), {"web1": "a", "web2": "c"}, **placed(apart=("web",)))
    assert new_vm(state, preferred="a", **placed(apart=("web",))).node == "b"
    assert new_vm(state, preferred="a", **placed(together=("web",))).node == "b", (
        "apart and together groups are independent"
    )
    state = with_vms(
        cluster("a", "b", "c"), {"db1": "c"}, memory_mib=4096, **placed(together=("s",))
    )
    assert new_vm(state, preferred="a", **placed(together=("s",))).node == "c"


def test_soft_rules_apply_when_capacity_allows() -> None:
    state = with_vms(cluster("a", "b"), {"web1": "a"}, **placed(prefer_apart=("web",)))
    state = with_vms(state, {"other": "b"}, memory_mib=4096)
    assert new_vm(state, **placed(prefer_apart=("web",))).node == "b", "although b is fuller"
    assert new_vm(state, memory_mib=4096, **placed(prefer_apart=("web",))).node == "a"
    state = with_vms(cluster("a", "b"), {"db1": "b"}, **placed(prefer_together=("shop",)))
    assert new_vm(state, **placed(prefer_together=("shop",))).node == "b"
    assert new_vm(state, memory_mib=7500, **placed(prefer_together=("shop",))).node == "a"


def test_node_labels_restrict_placement() -> None:
    state = cluster("a", "b", labels={"disk": "hdd"})
    ssd = replace(state.nodes["b"], labels={"disk": "ssd", "rack": "1"})
    state = replace(state, nodes=state.nodes.insert("b", ssd))
    assert new_vm(state, preferred="a", **placed(node_labels={"disk": "ssd"})).node == "b"
    refused = refusal(state, **placed(node_labels={"disk": "ssd", "rack": "2"}))
    assert str(refused) == (
        "spec.placement.node_labels: no node can take VM new: "
        "a: node a lacks the label disk=ssd (the node has disk=hdd), rack=2; "
        "b: node b lacks the label rack=2 (the node has rack=1)"
    )


def test_unsatisfiable_rules_are_reported_with_their_vms() -> None:
    state = with_vms(cluster("a", "b"), {"web1": "a", "web2": "b"}, **placed(apart=("web",)))
    assert str(refusal(state, **placed(apart=("web",)))) == (
        "spec.placement: placement.apart web keeps VM new off node a, which has web1; "
        "placement.apart web keeps VM new off node b, which has web2: "
        "add a node, or make it prefer_apart"
    )
    state = with_vms(cluster("a", "b"), {"db1": "a"}, **placed(apart=("ha",), together=("shop",)))
    assert str(refusal(state, **placed(apart=("ha",), together=("shop",)))) == (
        "spec.placement: placement.together shop keeps VM new on node a, which has db1; "
        "placement.apart ha keeps VM new off node a, which has db1: take it out of one of them"
    )
    state = with_vms(state, {"db2": "b"}, **placed(together=("bank",)))
    assert str(refusal(state, **placed(together=("shop", "bank")))) == (
        "spec.placement: placement.together bank keeps VM new on node b, which has db2; "
        "placement.together shop keeps VM new on node a, which has db1: take it out of one of them"
    )


def test_groups_are_separate_per_tenant() -> None:
    state = with_vms(cluster("a", "b"), {"web1": "a"}, **placed(apart=("web",)))
    theirs = replace(state.vms["u-web1"], tenant="shop")
    state = vm_table.put(state, theirs)
    assert new_vm(state, preferred="a", memory_mib=32, **placed(apart=("web",))).node == "b"
    state = with_vms(state, {"x": "b"}, memory_mib=4096)
    assert new_vm(state, **placed(apart=("web",))).node == "a"


def target(state: ClusterState, vm: str, **options: Any) -> str:
    """Return the target that an offline migration of the VM would get."""
    return choose_target(state, state.vms[f"u-{vm}"], MigrationWay.RESTART, **options).node


def cordoned(state: ClusterState, node: str) -> ClusterState:
    return replace(state, cordons=HashTrieMap({node: CordonRecord(node=node)}))


def test_affinity_group_leaves_a_cordoned_node_together() -> None:
    """The first VM goes to a node with capacity for the whole group."""
    state = cluster("a", "b", "c", strategy=Strategy.LEAST_FREE)
    state = with_vms(state, {"web": "a", "db": "a"}, **placed(together=("shop",)))
    state = with_vms(state, {"b1": "b"}, memory_mib=6000)
    state = with_vms(state, {"c1": "c"}, memory_mib=5000)
    assert target(state, "web") == "", "db is not migrating"
    refused = choose_target(state, state.vms["u-web"], MigrationWay.RESTART).refusals["b"]
    assert refused.message == (
        "placement.together shop keeps VM web on node a, which has db; force overrides that"
    )
    assert target(state, "web", force=True) == "b"
    assert target(state, "web", migrating_vms={"u-db"}) == "c"
    draining = cordoned(state, "a")
    assert target(draining, "web") == "c"
    draining = vm_table.put(draining, replace(draining.vms["u-web"], node="c"))
    assert target(draining, "db") == "c", "db follows web"


def test_affinity_group_returns_home_one_vm_at_a_time() -> None:
    state = with_vms(cluster("a", "b", "c"), {"web": "a", "db": "a"}, **placed(together=("shop",)))
    for vm in list(state.vms.values()):
        state = vm_table.put(state, replace(vm, home="b"))
    assert target(state, "web") == "b"
    refused = choose_target(state, state.vms["u-web"], MigrationWay.RESTART, explain=True).refusals
    assert refused["c"].message == (
        "placement.together shop keeps VM web on node a, which has db, or node b, which is their "
        "home; force overrides that"
    )


def test_migrating_vm_counts_on_its_target() -> None:
    state = with_vms(cluster("a", "b", "c"), {"web1": "a", "web2": "a"}, **placed(apart=("web",)))
    migration = plan_migration(state, MigrationRequest(vm="web1", target="b", offline=True))
    first = replace(migration, operation=replace(migration.operation, id="o1"))
    assert target(state, "web2") == "b", "the first migration is not committed yet"
    late = plan_migration(state, MigrationRequest(vm="web2", target="b", offline=True))
    forced = plan_migration(
        with_vms(state, {"web3": "b"}, **placed(apart=("web",))), _forced_request("web2")
    )
    state, outcome = apply_command(state, first)
    assert outcome.code is None
    assert target(state, "web2") == "c"
    _, outcome = apply_command(state, replace(late, operation=replace(late.operation, id="o2")))
    assert (outcome.code, outcome.message) == (
        Code.CONFLICT,
        "placement.apart web keeps VM web2 off node b, which has web1",
    )
    _, outcome = apply_command(state, replace(forced, operation=replace(forced.operation, id="o2")))
    assert outcome.code is None


def _forced_request(vm: str) -> MigrationRequest:
    return MigrationRequest(vm=vm, target="b", offline=True, force=True)


def test_concurrent_creations_cannot_violate_anti_affinity() -> None:
    state = cluster("a", "b")
    bodies = []
    for name in ("web1", "web2"):
        vm = replace(new_vm(state, **placed(apart=("web",))), name=name, uuid=f"u-{name}")
        bodies.append(CreateVm(vm=vm))
    state, first = apply_command(state, bodies[0])
    _, second = apply_command(state, bodies[1])
    assert (first.code, second.code) == (None, Code.CONFLICT)
    assert new_vm(state, **placed(apart=("web",))).node == "b"


def apply_command(state: ClusterState, body: Body) -> ApplyResult:
    return apply(state, Command(level=FEATURE_LEVEL, at_ms=1, age_ms=1, proposer="a", body=body))
