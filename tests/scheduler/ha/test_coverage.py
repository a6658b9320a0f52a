"""What high availability requires, the capacity that it reserves, and the plan for a lost host."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode, HaState
from blixard.model.placement import PlacementRules, PlacementSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.resource_usage import taken_of_host
from blixard.model.standby import Protect
from blixard.model.vm import DesiredState, VmSpec, VmState
from blixard.observability.metrics import Metrics
from blixard.scheduler.drain.batch import BatchOptions
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.ha.coverage import drain_warnings
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.replication.targets import choose_replica_nodes
from blixard.scheduler.vm.update import DesiredVm
from blixard.services.views.ha import host_loss, host_losses, node_ha
from blixard.state.ha.reservation import reserved
from blixard.state.scope import Scope
from tests.support.clusters.ha_model import HaCluster

HA = {"ha": HaMode.RESTART, "protect": Protect(copies=1)}


def planned(
    cluster: HaCluster, name: str, on_node: str = "", saved: bool = False, **spec: Any
) -> Any:
    desired = DesiredVm(
        spec=VmSpec(name=name, image="tiny:1", **spec),
        given=frozenset({"name", "image", *spec}),
        state=DesiredState.STARTED,
        on_node=on_node,
        has_saved_spec=saved,
    )
    return plan_vm(cluster.state, desired).body


def refusal(cluster: HaCluster, name: str, on_node: str = "", **spec: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        planned(cluster, name, on_node, **spec)
    return caught.value


def replica_nodes(cluster: HaCluster, name: str) -> tuple[str, ...]:
    return choose_replica_nodes(
        cluster.state, cluster.vm(name), size_bytes=1, now_ms=cluster.now_ms
    )


@pytest.mark.parametrize("name", ["new", "existing"])
def test_ha_is_refused_without_a_replica_fencing_or_three_voters(name: str) -> None:
    cluster = HaCluster()
    cluster.add_vm("existing", replicas="", ha=HaMode.NONE)
    assert planned(cluster, name, "n1", **HA) is not None
    assert refusal(cluster, name, ha=HaMode.RESTART).reason == Reason.HA_NEEDS_REPLICA
    assert refusal(cluster, name, max_loss_seconds=60, **HA).field == "spec.max_loss_seconds"
    cluster.renew("n1", watchdog_ms=0)
    assert refusal(cluster, name, "n1", **HA).reason == Reason.HA_NEEDS_FENCING
    cluster.commit(c.ChangeMember(name="n2", role=MemberRole.LEARNER))
    error = refusal(cluster, name, **HA)
    assert (error.reason, "witness" in error.message) == (Reason.HA_NEEDS_VOTERS, True)


def test_new_vm_goes_to_a_node_that_can_be_fenced() -> None:
    cluster = HaCluster()
    for node in ("n1", "n3"):
        cluster.renew(node, guard=False)
    assert planned(cluster, "new", **HA).vm.node == "n2"


def test_degraded_cluster_still_changes_and_restores_vms_with_ha() -> None:
    cluster = HaCluster()
    cluster.add_vm()
    cluster.commit(c.ChangeMember(name="n2", role=MemberRole.LEARNER))
    assert planned(cluster, "web", description="changed", **HA).spec.description == "changed"
    assert planned(cluster, "restored", saved=True, **HA).vm.spec.ha is HaMode.RESTART
    assert refusal(cluster, "web", protect=Protect()).reason == Reason.HA_NEEDS_REPLICA


def test_replica_node_reserves_for_the_loss_of_one_host() -> None:
    cluster = HaCluster()
    cluster.add_vm("a", memory_mib=1024)
    cluster.add_vm("b", memory_mib=1024)
    cluster.add_vm("c", node="n3", memory_mib=1536)
    cluster.add_vm("plain", memory_mib=1024, ha=HaMode.NONE)
    assert reserved(cluster.state, "n2").memory_mib == 2 * taken_of_host(cluster.vm("a")).memory_mib
    error = refusal(cluster, "big", "n2", memory_mib=2000)
    assert (error.reason, "reserve for failovers" in error.message) == (Reason.NODE_FULL, True)
    cluster.add_vm("filler", node="n2", replicas="", memory_mib=1700, ha=HaMode.NONE)
    grown = replace(cluster.vm("filler").spec, memory_mib=2000)
    change = c.ChangeVm(uuid="filler", expect_revision=1, spec=grown)
    assert cluster.propose(change).code is Code.RESOURCE_EXHAUSTED
    cluster.fail("n1")
    cluster.run(55)
    assert [cluster.vm(name).node for name in "ab"] == ["n2", "n2"]


def test_stopped_vms_and_cordoned_nodes_reserve_nothing() -> None:
    cluster = HaCluster()
    cluster.add_vm("a")
    cluster.add_vm("b", node="n3")
    cluster.report("a", VmState.STOPPED)
    cluster.commit(c.CordonNode(node="n3"))
    assert reserved(cluster.state, "n2") == (0, 0)


@pytest.fixture
def overbooked() -> HaCluster:
    """Only one of the two VMs of n1 fits on n2."""
    cluster = HaCluster()
    cluster.add_vm("filler", node="n2", replicas="", memory_mib=2500, ha=HaMode.NONE)
    cluster.add_vm("a", memory_mib=1024, autostart_order=2)
    cluster.add_vm("b", memory_mib=1024)
    return cluster


@pytest.mark.parametrize("enforced", [True, False])
def test_plan_predicts_what_does_not_fit(overbooked: HaCluster, enforced: bool) -> None:
    overbooked.commit(c.SetPlacementRules(rules=PlacementRules(enforced=enforced)))
    loss = host_loss(overbooked.state, "n1", overbooked.now_ms + 7000)
    assert [(vm.name, vm.target, vm.loss_seconds) for vm in loss.vms] == [
        ("b", "n2", 7),
        ("a", "", 0),
    ]
    assert (loss.survives, loss.vms[1].state) == (False, HaState.UNPROTECTED)
    assert "capacity of 4096 MiB" in loss.vms[1].message
    overbooked.fail("n1")
    overbooked.run(120)
    assert [overbooked.vm(name).node for name in "ab"] == ["n1", "n2"]


def test_only_the_replicas_that_do_not_fit_move(overbooked: HaCluster) -> None:
    assert [replica_nodes(overbooked, name) for name in "ab"] == [("n2",), ("n3", "n2")]


def test_new_replica_avoids_a_fenced_node_that_is_not_yet_marked_unreachable() -> None:
    cluster = HaCluster()
    for name in "abcd":
        cluster.add_vm(name)
    cluster.fail("n1")
    cluster.run(55)
    for name in "abcd":
        cluster.report(name, VmState.RUNNING)
    assert {replica_nodes(cluster, name) for name in "abcd"} == {("n3",)}
    assert not host_loss(cluster.state, "n3", cluster.now_ms).keeps_quorum


def test_replicas_follow_the_placement_groups() -> None:
    cluster = HaCluster()
    cluster.add_vm("rival", node="n2", replicas="n1", placement=PlacementSpec(apart=("x",)))
    cluster.add_vm("a", placement=PlacementSpec(apart=("x",)))
    assert replica_nodes(cluster, "a")[0] == "n3"
    cluster.add_vm("b", replicas="n3", placement=PlacementSpec(together=("y",)))
    cluster.add_vm("c", replicas="n2", placement=PlacementSpec(together=("y",)))
    assert [replica_nodes(cluster, name)[0] for name in "bc"] == ["n3", "n3"]


def test_plan_of_a_tenant_names_no_foreign_vm(overbooked: HaCluster) -> None:
    losses = host_losses(Scope(["acme"]).view(overbooked.state), overbooked.now_ms)
    assert [loss.vms for loss in losses] == [(), (), ()]
    own = host_losses(Scope(["default"]).view(overbooked.state), overbooked.now_ms)[0]
    assert [vm.target for vm in own.vms] == ["n2", ""]
    assert "too much is in use" in own.vms[1].message
    assert node_ha(Scope(["acme"]).view(overbooked.state), "n1").armed_vms == 0


def test_metrics_count_the_hosts_whose_loss_is_not_survived(overbooked: HaCluster) -> None:
    metrics = Metrics(version="1", node="n1")

    def sample(name: str, **labels: str) -> float | None:
        metrics.ha.set_losses(host_losses(overbooked.state, overbooked.now_ms))
        return metrics.registry.get_sample_value(f"blixard_cluster_ha_{name}", labels)

    assert (sample("critical_hosts"), sample("vms", state="unprotected")) == (1, 1)
    overbooked.commit(c.NoteSilence(node="n3", silent=True))
    assert (sample("critical_hosts"), sample("vms", state="unprotected")) == (2, 2)


def test_drain_names_uncovered_vms_and_warns_about_the_quorum() -> None:
    cluster = HaCluster()
    assert not list(drain_warnings(cluster.state, "n2"))
    cluster.add_vm("a")
    cluster.add_vm("b", replicas="n2 n3")
    cover, quorum = drain_warnings(cluster.state, "n2")
    assert "does not cover VM a while" in cover
    assert "one more voter costs the quorum" in quorum
    cluster.commit(c.CordonNode(node="n2"))
    cover, quorum = drain_warnings(cluster.state, "n3")
    assert "does not cover VM b while" in cover
    assert "loses its quorum if the hosts of n2, n3 are off together" in quorum
    large = HaCluster(5)
    large.add_vm()
    assert not list(drain_warnings(large.state, "n1"))


def test_drain_of_a_healthy_cluster_of_three_has_notes_but_no_warnings() -> None:
    cluster = HaCluster()
    cluster.add_vm("a")
    plans = {node: plan_drain(cluster.state, node, BatchOptions()) for node in ("n1", "n2", "n3")}
    assert [plan.warnings for plan in plans.values()] == [(), (), ()]
    assert any("does not cover VM a" in note for note in plans["n2"].notes)
    cluster.commit(c.CordonNode(node="n3"))
    assert "loses its quorum" in plan_drain(cluster.state, "n2", BatchOptions()).warnings[-1]
    large = HaCluster(5)
    large.add_vm("a")
    large.commit(c.NoteSilence(node="n5", silent=True))
    assert "one more voter" in plan_drain(large.state, "n4", BatchOptions()).warnings[-1]


def test_a_tenants_plan_allows_for_the_vms_of_other_tenants() -> None:
    cluster = HaCluster()
    cluster.add_vm("filler", node="n2", replicas="", memory_mib=2500, ha=HaMode.NONE)
    cluster.add_vm("secret", tenant="red", memory_mib=1024)
    cluster.add_vm("shop", tenant="blue", memory_mib=1024, autostart_order=2)
    loss = host_loss(Scope(["blue"]).view(cluster.state), "n1", cluster.now_ms, cluster.state)
    assert [(vm.name, vm.target) for vm in loss.vms] == [("shop", "")]
    assert "fail over earlier" in loss.vms[0].message and "secret" not in str(loss)
