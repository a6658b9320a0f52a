"""Placement avoids unhealthy nodes, and VMs that are down on a reachable node fail over."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode, HaState, VmHa
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import SetHaArmed
from blixard.model.replicated.records import VmReport
from blixard.model.vm import VmState
from blixard.scheduler.ha.handover import begin_command
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.scheduler.vm.large_guests import slow_exit_warnings
from blixard.services.views import records as views
from blixard.services.views.ha import vm_ha
from blixard.state import codec
from tests.scheduler.ha.test_coverage import planned, refusal, replica_nodes
from tests.support.clusters.ha_model import HaCluster

UNMOUNTED, HUNG = "not mounted", "/mnt/nas does not respond"


def status(cluster: HaCluster) -> VmHa:
    found = vm_ha(cluster.vm(), cluster.state, cluster.now_ms)
    assert found is not None
    return found


@pytest.fixture
def cluster() -> HaCluster:
    """Four nodes, and the VM web on n1 and on a shared pool."""
    cluster = HaCluster(4)
    cluster.add_pool_vm()
    return cluster


@pytest.mark.parametrize("component", ["hypervisor", "data_disk"])
def test_unhealthy_node_gets_no_vm_and_no_replica(cluster: HaCluster, component: str) -> None:
    cluster.add_vm("db")
    for node in ("n2", "n3"):
        cluster.report_health(node, **{component: "broken"})
    assert codec.decode(codec.encode(cluster.state)).health == cluster.state.health
    assert views.node(cluster.state.nodes["n2"], cluster.state).faults == ("broken",)
    assert planned(cluster, "new").vm.node == "n4"
    assert refusal(cluster, "new", "n2").message == "node n2 is unhealthy (broken)"
    assert (
        plan_migration(cluster.state, MigrationRequest(vm="web", offline=True)).operation.target
        == "n4"
    )
    with pytest.raises(BlixardError, match="n3 is unhealthy"):
        plan_migration(cluster.state, MigrationRequest(vm="web", target="n3", force=True))
    assert replica_nodes(cluster, "db") == ("n4", "n2")
    cluster.fail("n1")
    cluster.run(55)
    assert (cluster.vm().node, cluster.vm("db").node) == ("n4", "n1")
    cluster.report_health("n2")
    assert cluster.seconds_until_failover("db") == 1


def test_running_guest_stays_on_an_unhealthy_node(cluster: HaCluster) -> None:
    cluster.report_health("n1", hypervisor="hung", data_disk="full")
    assert cluster.seconds_until_failover(limit=200) is None
    assert status(cluster).state is HaState.PROTECTED


def test_failover_tries_each_node_once_and_counts_once(cluster: HaCluster) -> None:
    cluster.fail("n1")
    assert cluster.seconds_until_failover()
    cluster.report_health("n2", hypervisor="hung")
    assert cluster.seconds_until_failover(limit=15)
    cluster.report_health("n2")
    cluster.report("web", VmState.FAILED)
    assert cluster.seconds_until_failover(limit=15)
    cluster.report("web", VmState.FAILED)
    assert cluster.seconds_until_failover(limit=200) is None
    assert (cluster.vm().node, len(cluster.vm().failover_ages_ms or ())) == ("n4", 1)
    assert status(cluster).state is HaState.WAITING
    assert "n3 has already failed to start the guest" in status(cluster).message


def test_slow_start_and_later_crash_try_no_other_node(cluster: HaCluster) -> None:
    cluster.fail("n1")
    assert cluster.seconds_until_failover()
    assert cluster.seconds_until_failover(limit=400) is None, "it may wait for the old host's lock"
    cluster.report("web", VmState.RUNNING)
    cluster.report("web", VmState.FAILED)
    assert cluster.seconds_until_failover(limit=200) is None
    assert status(cluster).state is HaState.WAITING


@pytest.mark.parametrize(("lag_seconds", "node"), [(140, "n3"), (160, "n2")])
def test_next_replica_is_judged_at_the_original_failure(lag_seconds: int, node: str) -> None:
    cluster = HaCluster()
    cluster.add_vm(replicas="n2 n3")
    cluster.replicate(n2=0, n3=lag_seconds)
    cluster.fail("n1")
    cluster.run(300)
    damaged = VmReport(state=VmState.FAILED, power_generation=cluster.vm().power_generation)
    cluster.commit(c.ReportVm(uuid="web", report=damaged), "n2")
    cluster.run(15)
    assert cluster.vm().node == node


def test_vm_restarts_where_its_pool_works_up_to_the_failover_limit(cluster: HaCluster) -> None:
    for node in ("n1", "n2"):
        cluster.report_pool(node, UNMOUNTED)
        assert status(cluster).state is HaState.FAILING_OVER
        assert cluster.seconds_until_failover() in range(60, 68)
        cluster.report("web", VmState.RUNNING)
    cluster.report_pool("n3", UNMOUNTED)
    assert cluster.seconds_until_failover(limit=200) is None
    assert "blixard vm recover web" in status(cluster).message


def test_outage_of_the_storage_server_ends_no_guest(cluster: HaCluster) -> None:
    revision = cluster.vm().revision
    for node in cluster.names:
        cluster.report_pool(node, HUNG)
    cluster.run(300)
    assert status(cluster).state is HaState.WAITING
    for node in reversed(cluster.names):
        cluster.report_pool(node, "")
        cluster.run(18)
    assert (cluster.vm().revision, status(cluster).state) == (revision, HaState.PROTECTED)


def test_guest_on_a_hung_pool_is_left_alone_beside_a_working_guest(cluster: HaCluster) -> None:
    cluster.add_vm("db")
    cluster.report_pool("n1", HUNG)
    assert cluster.seconds_until_failover(limit=200) is None
    assert "other guests run there" in status(cluster).message


@pytest.mark.parametrize(("lag_seconds", "node"), [(140, "n2"), (160, "n1")])
def test_paused_guest_fails_over_within_max_loss(lag_seconds: int, node: str) -> None:
    cluster = HaCluster()
    cluster.add_vm()
    cluster.replicates = False
    cluster.run(lag_seconds)
    cluster.fill_disk()
    assert status(cluster).state is (HaState.WAITING if node == "n1" else HaState.FAILING_OVER)
    cluster.run(70)
    assert (cluster.vm().node, cluster.vm().current_handover) == (node, None)


def test_only_vms_with_ha_in_an_armed_cluster_are_handed_over(cluster: HaCluster) -> None:
    cluster.add_pool_vm("plain", ha=HaMode.NONE)
    cluster.add_pool_vm("off")
    cluster.report("off", VmState.STOPPED)
    cluster.commit(SetHaArmed(armed=False))
    cluster.report_pool("n1", UNMOUNTED)
    assert cluster.seconds_until_failover(limit=100) is None
    cluster.commit(SetHaArmed(armed=True))
    cluster.run(100)
    assert {vm.name for vm in cluster.state.vms_on("n1")} == {"plain", "off"}


@pytest.mark.parametrize("is_automatic", [True, False], ids=["no target", "abandoned request"])
def test_cancelled_handover_starts_the_guest_again(cluster: HaCluster, is_automatic: bool) -> None:
    for node in cluster.names:
        cluster.report_pool(node, UNMOUNTED)
    cluster.commit(begin_command(cluster.state, cluster.vm(), is_automatic=is_automatic))
    cluster.run(1 if is_automatic else 61)
    assert (cluster.vm().current_handover, cluster.vm().state) == (None, VmState.STARTING)


def test_delayed_handover_spares_a_guest_that_has_resumed() -> None:
    cluster = HaCluster()
    cluster.add_vm()
    cluster.fill_disk()
    begin = begin_command(cluster.state, cluster.vm(), is_automatic=True)
    cluster.run(1)
    cluster.report("web", VmState.RUNNING)
    assert "changed concurrently" in cluster.propose(begin).message


@pytest.mark.parametrize("reported", [VmState.PAUSED, VmState.FAILED, VmState.UNKNOWN])
def test_guest_that_is_down_is_not_protected(cluster: HaCluster, reported: VmState) -> None:
    cluster.report("web", reported)
    assert status(cluster).state is not HaState.PROTECTED
    assert status(cluster).message


@pytest.mark.parametrize(("problem", "is_hung"), [("the mount blocks", True), (HUNG, False)])
def test_foreign_guest_prevents_a_reset_whatever_the_wording(
    cluster: HaCluster, problem: str, is_hung: bool
) -> None:
    cluster.report_health("n1", has_foreign_guests=True)
    cluster.report_pool("n1", problem, is_hung=is_hung)
    assert ("other guests run there" in status(cluster).message) == is_hung
    assert (cluster.seconds_until_failover(limit=100) is None) == is_hung


@pytest.mark.parametrize(("gib", "advice"), [(64, []), (160, ["30"]), (2048, ["21, or 373"])])
def test_large_guest_gets_advice_on_the_watchdog(
    cluster: HaCluster, gib: int, advice: list[str]
) -> None:
    spec = replace(cluster.vm().spec, memory_mib=gib << 10)
    warnings = slow_exit_warnings(cluster.state, spec, "n1")
    assert [text.split("at least ")[1].split(" on hosts")[0] for text in warnings] == advice
    assert not slow_exit_warnings(cluster.state, replace(spec, pool=""), "n1")
