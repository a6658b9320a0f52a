"""Removals, cordons, drains and migrations take account of replicas."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementRules, Strategy
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmReport
from blixard.model.requests import Returning
from blixard.model.standby import StandbyRecord
from blixard.model.vm import VmState
from blixard.scheduler.drain.balance_plan import plan_rebalance
from blixard.scheduler.drain.batch import BatchOptions
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.drain.move_back import plan_return
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.scheduler.placement import replica_warnings
from blixard.services.replication.last_copies import check_before_leaving
from blixard.services.views.replication import replication_status
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import INTEGRITY_LEVEL
from blixard.state.scope import Scope
from blixard.state.tables import vms as vm_table
from tests.state.migration.test_operations import VM, refused, told
from tests.state.replication.test_failover import (
    NEWER,
    OLDER,
    SILENT,
    recovered,
    state,
    with_node,
    with_vm,
)

__all__ = ["state"]
FAILED = VmReport(state=VmState.FAILED, power_generation=1)


def removal(node: str, *, data_lost: bool = False) -> c.RemoveMember:
    return c.RemoveMember(name=node, id=0, data_lost=data_lost)


def replica_on(state: ClusterState, node: str) -> ClusterState:
    return with_vm(state, standbys=(replace(NEWER, node=node),))


@pytest.mark.parametrize("failure", ["failed", "silent"])
def test_a_removal_needs_data_lost_for_the_last_copy(state: ClusterState, failure: str) -> None:
    state = with_vm(state, report=FAILED) if failure == "failed" else told(state, SILENT)
    outcome = refused(state, removal("n3"))
    assert outcome.field == "data_lost"
    assert "the last copy of VM web1" in outcome.message, "the replica on n2 is older"
    assert told(state, removal("n2")).vms[VM].kept_standbys == (NEWER,)
    assert told(state, removal("n3", data_lost=True)).vms[VM].kept_standbys == (OLDER,)
    told(replace(state, level=INTEGRITY_LEVEL - 1), removal("n3"))  # older logs replay as before


def test_replica_on_an_unreachable_node_is_no_substitute(state: ClusterState) -> None:
    state = told(state, SILENT, c.NoteSilence(node="n3", silent=True))
    assert refused(state, removal("n2")).field == "data_lost"


def test_the_old_disk_is_a_last_copy_until_the_failover_is_complete(state: ClusterState) -> None:
    state = recovered(with_vm(state, standbys=(replace(NEWER, volumes=("v-data", "v-late")),)))
    assert "the last copy of VM web1" in refused(state, removal("n1"), "n3").message
    told(state, c.FinishRecovery(uuid=VM, epoch=1, copy_at_ms=1), removal("n1"), proposer="n3")


def test_a_removal_names_the_vms_that_lose_a_replica(state: ClusterState) -> None:
    (spare,) = replica_warnings.removal_warnings(state, "n3")
    assert spare == "the replicas of VM web1 on node n3 are dropped; replicas on other nodes remain"
    (only,) = replica_warnings.removal_warnings(replica_on(state, "n3"), "n3")
    assert only.startswith("no replica of VM web1 remains")
    unfinished = with_vm(state, standbys=(StandbyRecord(node="n3"),))
    for unaffected in (unfinished, Scope(["acme"]).view(state)):
        assert not list(replica_warnings.removal_warnings(unaffected, "n3"))


def test_a_node_that_has_not_seen_its_removal_keeps_its_replicas(state: ClusterState) -> None:
    with pytest.raises(BlixardError, match="last copy of VM web1") as caught:
        check_before_leaving(state, "n3")
    assert caught.value.field == "data_lost"
    check_before_leaving(told(state, removal("n3")), "n3")


def test_a_drain_and_the_status_name_the_replicas_on_a_node(state: ClusterState) -> None:
    (note,) = plan_drain(state, "n3", BatchOptions()).notes
    assert note.startswith(
        "node n3 keeps its replicas of VM web1. A failover to this node requires force"
    )
    failed = plan_drain(with_vm(state, report=FAILED), "n3", BatchOptions()).warnings
    assert "may have the only remaining data of VM web1" in failed[-1]
    state = told(state, c.CordonNode(node="n3"))
    status = replication_status(state.vms[VM], state, 0)
    assert status.message == "node n3 is cordoned: a failover to this node requires force"


@pytest.mark.parametrize("strategy", Strategy)
@pytest.mark.parametrize(("replica", "other"), [("n2", "n3"), ("n3", "n2")])
def test_migrations_avoid_the_replicas_node(
    state: ClusterState, strategy: Strategy, replica: str, other: str
) -> None:
    rules = c.SetPlacementRules(rules=PlacementRules(strategy=strategy))
    state = told(replica_on(state, replica), rules)
    assert plan_migration(state, MigrationRequest(vm="web1")).operation.target == other
    drain = plan_drain(state, "n1", BatchOptions())
    assert (drain.body.operation.plan.steps[0].target, drain.warnings) == (other, ())


def test_plans_warn_if_they_use_the_replicas_node(state: ClusterState) -> None:
    state = replica_on(state, "n3")
    notes = plan_migration(state, MigrationRequest(vm="web1", target="n3")).operation.notes
    assert any("drops the replica on node n3: VM web1 has no replica" in note for note in notes)
    for plan in (
        plan_drain(told(state, c.CordonNode(node="n2")), "n1", BatchOptions()),
        plan_return(with_vm(state, home="n3"), "n3", BatchOptions(), Returning.PINNED),
    ):
        assert plan.body.operation.plan.steps[0].target == "n3"
        assert "the migration target of VM web1 stores the VM's replica" in plan.warnings[-1]


def test_force_does_not_overload_a_node_to_spare_a_replica(state: ClusterState) -> None:
    rules = c.SetPlacementRules(rules=PlacementRules(host_memory_mib=0, enforced=False))
    state = told(with_node(replica_on(state, "n3"), "n2", memory_mib=130), rules)
    assert plan_migration(state, MigrationRequest(vm="web1", force=True)).operation.target == "n3"


@pytest.mark.parametrize(("replica", "other"), [("n2", "n3"), ("n3", "n2")])
def test_rebalancing_avoids_the_replicas_node(
    state: ClusterState, replica: str, other: str
) -> None:
    vm = replica_on(state, replica).vms[VM]
    vm = replace(vm, spec=replace(vm.spec, memory_mib=1024, disks=(), nics=()))
    pinned = replace(vm, name="db1", uuid="db1", home="n1", standbys=())
    state = vm_table.put(vm_table.put(state, vm), pinned)
    plan = plan_rebalance(state, BatchOptions())
    assert (plan.body.operation.plan.steps[0].target, plan.warnings) == (other, ())
    plan = plan_rebalance(told(state, c.CordonNode(node=other)), BatchOptions())
    assert plan.body.operation.plan.steps[0].target == replica
    assert "stores the VM's replica" in plan.warnings[0]
