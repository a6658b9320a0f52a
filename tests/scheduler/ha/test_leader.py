"""The leader's decisions over time: when a lease expires, and which VM fails over where."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.ha import HaMode, HaState, LeaseState, VmHa
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord, OperationState
from blixard.model.placement import PlacementSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated import ha
from blixard.model.vm import Power, VmState
from blixard.scheduler.ha.expiry import BmcQuery, plan_bmc_queries
from blixard.services.views.ha import vm_ha
from blixard.state.scope import Scope
from tests.support.clusters.ha_model import HaCluster


@pytest.fixture
def cluster() -> HaCluster:
    cluster = HaCluster()
    cluster.add_vm()
    cluster.run(20)
    return cluster


def status(cluster: HaCluster, name: str = "web") -> VmHa:
    found = vm_ha(cluster.vm(name), cluster.state, cluster.now_ms)
    assert found is not None
    return found


def bmc_queries(cluster: HaCluster) -> list[BmcQuery]:
    return plan_bmc_queries(cluster.state, cluster.watch, cluster.timings)


def test_vm_fails_over_after_lease_watchdog_and_margin(cluster: HaCluster) -> None:
    cluster.add_vm("plain", ha=HaMode.NONE)
    assert (status(cluster).state, status(cluster).target) == (HaState.PROTECTED, "n2")
    cluster.fail("n1")
    assert cluster.seconds_until_failover() == 51  # The leader sees the last renewal 1 s late.
    assert (cluster.vm().node, cluster.vm().power) == ("n2", Power.RUNNING)
    assert status(cluster).state is HaState.FAILING_OVER
    assert cluster.seconds_until_failover("plain", limit=60) is None


def test_lease_of_a_node_without_armed_vms_never_expires(cluster: HaCluster) -> None:
    cluster.commit(ha.ReleaseLease(), "n1")
    cluster.down |= {"n1", "n2"}
    cluster.run(100)
    assert LeaseState.EXPIRED not in {lease.state for lease in cluster.state.leases.values()}
    assert status(cluster).state is HaState.UNPROTECTED


def test_election_after_the_leaders_host_failed_costs_no_time(cluster: HaCluster) -> None:
    cluster.fail("n1")
    cluster.run(3, has_quorum=False)
    assert cluster.seconds_until_failover() == 48


def test_new_leader_lets_the_nodes_renew_first(cluster: HaCluster) -> None:
    cluster.fail("n1")
    cluster.run(40)
    cluster.run(15, has_quorum=False)
    assert cluster.seconds_until_failover() == 11


def test_replicated_vm_waits_ten_minutes_after_an_outage(cluster: HaCluster) -> None:
    cluster.fail("n1")
    cluster.run(300, has_quorum=False)
    assert cluster.seconds_until_failover() == 601


def test_grace_period_ends_when_the_node_is_back(cluster: HaCluster) -> None:
    cluster.run(300, has_quorum=False)
    cluster.run(15)
    cluster.fail("n1")
    assert cluster.seconds_until_failover() == 51


def test_leader_that_was_suspended_measures_again(cluster: HaCluster) -> None:
    cluster.fail("n1")
    cluster.run(1)
    cluster.now_ms += 100_000
    assert cluster.seconds_until_failover() == 601


def test_host_that_shut_down_gets_ten_more_minutes(cluster: HaCluster) -> None:
    cluster.commit(ha.ReleaseLease(host_shuts_down=True), "n1")
    cluster.down.add("n1")
    assert "has shut down" in status(cluster).message
    assert cluster.seconds_until_failover() == 651


def test_old_replica_never_starts_and_the_status_says_why(cluster: HaCluster) -> None:
    cluster.replicates = False
    cluster.run(200)
    assert status(cluster).state is HaState.UNPROTECTED
    cluster.fail("n1")
    assert cluster.seconds_until_failover(limit=100) is None
    assert status(cluster).state is HaState.WAITING
    assert "lags by 201 s, which exceeds max_loss (150 s)" in status(cluster).message


def test_newest_replica_wins_unless_its_node_cannot_run_the_vm() -> None:
    cluster = HaCluster(4)
    cluster.replicates = False
    for name, lags in (("a", (30, 10, 0)), ("b", (10, 30, 0)), ("c", (200, 200, 0))):
        cluster.add_vm(name, replicas="n2 n3 n4")
        cluster.replicate(name, **dict(zip(("n2", "n3", "n4"), lags, strict=True)))
    cluster.commit(c.CordonNode(node="n4"))
    cluster.fail("n1")
    cluster.run(60)
    assert [cluster.vm(name).node for name in "abc"] == ["n3", "n2", "n1"]
    assert "node n4 is cordoned" in status(cluster, "c").message
    cluster.commit(c.UncordonNode(node="n4"))
    assert cluster.seconds_until_failover("c") == 1


def test_guest_that_had_shut_itself_down_stays_off(cluster: HaCluster) -> None:
    cluster.report("web", VmState.STOPPED)
    cluster.fail("n1")
    assert cluster.seconds_until_failover()
    assert cluster.vm().power is Power.STOPPED


def test_vms_of_one_order_start_together_and_later_vms_wait(cluster: HaCluster) -> None:
    cluster.add_vm("db", autostart_delay_seconds=5)
    cluster.add_vm("app", autostart_order=1)
    cluster.add_vm("last", autostart_order=2)
    cluster.fail("n1")
    cluster.seconds_until_failover()
    assert [cluster.vm(name).node for name in ("db", "app")] == ["n2", "n1"]
    cluster.report("web", VmState.RUNNING)
    cluster.report("db", VmState.RUNNING)
    assert cluster.seconds_until_failover("app") == 5
    assert cluster.seconds_until_failover("last") == 60, "app never reports that it runs"


def test_a_start_delay_holds_only_its_own_tenant_and_is_planned() -> None:
    cluster = HaCluster()
    cluster.add_vm("dns", autostart_delay_seconds=5)
    cluster.add_vm("red1", tenant="red", autostart_delay_seconds=3600)
    cluster.add_vm("red2", tenant="red", autostart_order=1)
    cluster.add_vm("blue", tenant="blue", autostart_order=2)
    cluster.run(20)
    first, red, blue = (status(cluster, name).failover_seconds for name in ("dns", "red2", "blue"))
    assert (red - first, blue - first) == (3600, 5)
    own_view = vm_ha(cluster.vm("blue"), Scope(["blue"]).view(cluster.state), cluster.now_ms)
    assert own_view is not None and "for a VM of tenant default" in own_view.delay_reason

    cluster.fail("n1")
    cluster.seconds_until_failover("dns")
    cluster.report("dns", VmState.RUNNING)
    assert cluster.seconds_until_failover("blue") == 5
    assert cluster.seconds_until_failover("red2", limit=70) is None
    assert "for VM red1 in the start order" in status(cluster, "red2").message
    assert 3500 < status(cluster, "red2").failover_seconds - first < 3550


def test_affinity_group_fails_over_together(cluster: HaCluster) -> None:
    for name in "ab":
        cluster.add_vm(name, placement=PlacementSpec(together=("pair",)))
    cluster.fail("n1")
    cluster.run(55)
    assert [cluster.vm(name).node for name in "ab"] == ["n2", "n2"]


def test_loss_of_many_nodes_stops_failovers_until_one_returns() -> None:
    cluster = HaCluster(5)
    cluster.add_vm(replicas="n3")
    cluster.add_vm("db", node="n2", replicas="n3")
    cluster.fail("n1")
    cluster.run(4)
    cluster.fail("n2")
    assert cluster.seconds_until_failover(limit=100) is None
    assert "2 of 5 nodes have lost their lease (n1, n2)" in status(cluster).message
    cluster.down.remove("n2")
    assert cluster.seconds_until_failover(limit=5)
    assert cluster.vm("db").node == "n2"


def test_disarmed_cluster_fails_nothing_over(cluster: HaCluster) -> None:
    cluster.commit(ha.SetHaArmed(armed=False))
    cluster.fail("n1")
    assert cluster.seconds_until_failover(limit=100) is None
    assert not bmc_queries(cluster)
    cluster.commit(ha.SetHaArmed(armed=True))
    assert cluster.seconds_until_failover() == 1


def test_vm_fails_over_at_most_twice_an_hour(cluster: HaCluster) -> None:
    times = []
    for _ in range(3):
        old_node = cluster.vm().node
        cluster.fail(old_node)
        times.append(cluster.seconds_until_failover(limit=3600))
        cluster.down.clear()
        cluster.renew(old_node)
        cluster.report("web", VmState.RUNNING)
        cluster.replicate(**{old_node: 0})
        cluster.commit(cluster.arming(), cluster.vm().node)
    assert times == [51, 51, 3600 - 51]


def test_bmc_is_asked_early_and_cuts_power_only_without_a_watchdog(cluster: HaCluster) -> None:
    cluster.fail("n1")
    cluster.run(20)
    assert not bmc_queries(cluster)
    cluster.run(25)
    assert [(query.node, query.may_power_off) for query in bmc_queries(cluster)] == [("n1", False)]
    cluster.renew("n1", watchdog_ms=0)
    cluster.run(35)
    assert [query.may_power_off for query in bmc_queries(cluster)] == [False]
    assert cluster.seconds_until_failover(limit=100) is None
    assert [query.may_power_off for query in bmc_queries(cluster)] == [True]


def test_ban_is_lifted_once_the_power_may_no_longer_be_cut(cluster: HaCluster) -> None:
    cluster.down.add("n1")
    cluster.renew("n1", watchdog_ms=0)
    cluster.run(40)
    cluster.commit(ha.BanRenewals(node="n1", renewal=cluster.state.leases["n1"].renewal))
    cluster.run(5)
    assert cluster.state.leases["n1"].state is LeaseState.BANNED
    cluster.commit(ha.SetHaArmed(armed=False))
    cluster.run(1)
    assert cluster.state.leases["n1"].state is LeaseState.ACTIVE


@pytest.mark.parametrize(
    ("arrived", "node", "end"),
    [(False, "n2", OperationState.FAILED), (True, "n3", OperationState.COMPLETING)],
)
def test_expiry_settles_a_migration(
    cluster: HaCluster, arrived: bool, node: str, end: OperationState
) -> None:
    migration = OperationRecord(
        id="op",
        kind=OperationKind.MIGRATE_VM,
        vm="web",
        name="web",
        source="n1",
        target="n3",
        way=MigrationWay.LIVE,
    )
    cluster.commit(c.BeginMigration(operation=migration, expect_revision=cluster.vm().revision))
    step = c.AdvanceOperation(
        id="op", seen=OperationState.PREPARING, state=OperationState.TRANSFERRING
    )
    cluster.commit(replace(step, arrived=arrived), "n3")
    early = c.ResolveOperation(id="op", expired_renewal=cluster.state.leases["n1"].renewal)
    assert "has not expired" in cluster.propose(early).message
    cluster.fail("n1")
    assert cluster.seconds_until_failover() == 51
    assert (cluster.vm().node, cluster.state.operations["op"].state) == (node, end)
