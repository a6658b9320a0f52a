"""The wait for a host that is missing after an outage of the cluster, and its estimate."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.ha import VmHa
from blixard.model.replicated import ha
from blixard.scheduler.ha.expiry import plan_bmc_queries
from blixard.scheduler.ha.watch import LeaseWatch, observe
from blixard.scheduler.placement.filters import constraint_objections
from blixard.services.views.ha import vm_ha
from blixard.state.ha import leases
from tests.support.clusters.ha_model import HaCluster


def cold_start(*, announced: bool = False, wait_seconds: int = 600) -> HaCluster:
    """Return a cluster whose quorum returned 30 s ago, without n1."""
    cluster = HaCluster()
    cluster.timings = replace(cluster.timings, cold_start_wait_ms=wait_seconds * 1000)
    cluster.add_vm()
    cluster.add_pool_vm("shared")
    cluster.run(20)
    cluster.fail("n1")
    if announced:
        cluster.commit(ha.ReleaseLease(host_shuts_down=True), "n1")
    cluster.run(60, has_quorum=False)
    cluster.run(31)
    return cluster


def status(cluster: HaCluster, name: str = "web") -> VmHa:
    found = vm_ha(cluster.vm(name), cluster.state, cluster.now_ms)
    assert found is not None
    return found


def end_wait(cluster: HaCluster) -> None:
    cluster.commit(ha.EndFailoverWait(renewals={"n1": cluster.state.leases["n1"].renewal}))


@pytest.mark.parametrize(
    ("name", "announced", "setting", "is_ended", "seconds"),
    [
        ("web", False, 600, False, 600),
        ("shared", False, 600, False, 170),
        ("web", False, 0, False, 170),
        ("web", False, 600, True, 50),
        ("web", True, 600, False, 650),
        ("web", True, 900, False, 900),
        ("web", True, 0, False, 350),
        ("web", True, 600, True, 350),
    ],
)
def test_failover_begins_when_the_status_says(
    name: str, announced: bool, setting: int, is_ended: bool, seconds: int
) -> None:
    cluster = cold_start(announced=announced, wait_seconds=setting)
    if is_ended:
        end_wait(cluster)
    shown = status(cluster, name)
    assert shown.failover_seconds == seconds + 2
    assert shown.wait_seconds == cluster.seconds_until_failover(name) == seconds - 30


def test_node_that_joins_again_is_not_missing_since_an_earlier_outage() -> None:
    cluster, watch = HaCluster(), LeaseWatch()
    cluster.add_vm()
    for now_ms, (renewal, is_missing) in enumerate([(500, True), (502, False), (1, False)]):
        lease = ha.LeaseRecord(node="n1", renewal=renewal)
        state = replace(cluster.state, leases=cluster.state.leases.insert("n1", lease))
        watch = observe(
            watch, state, now_ms, has_leader=True, is_leader=True, timings=cluster.timings
        )
        assert watch.is_missing_since_outage("n1") == is_missing


@pytest.mark.parametrize(
    ("booted", "seconds"), [((), 105), (("n2",), 105), (("n3",), 105), (("n2", "n3"), 600)]
)
def test_only_the_boot_of_the_surviving_hosts_makes_a_cold_start(
    booted: tuple[str, ...], seconds: int
) -> None:
    cluster = HaCluster()
    cluster.add_vm()
    for node in cluster.names:  # An earlier cold start, which n1 has survived, does not count.
        cluster.renew(node, boot="first")
        cluster.renew(node, boot="second")
    cluster.run(20)
    cluster.fail("n1")
    cluster.run(60, has_quorum=False)
    for node in booted:
        cluster.renew(node, boot="third")
    cluster.run(31)
    assert status(cluster).wait_seconds == cluster.seconds_until_failover() == seconds - 30


@pytest.mark.parametrize("is_leader", [True, False])
def test_long_restart_of_a_daemon_adds_no_wait(is_leader: bool) -> None:
    cluster = HaCluster()
    cluster.add_vm()
    for node in cluster.names:
        cluster.renew(node, boot="first")
    cluster.run(20)
    cluster.fail("n1")
    cluster.commit(ha.ReleaseLease(), "n3" if is_leader else "n2")
    cluster.run(60, has_quorum=False)
    if is_leader:
        cluster.watch = LeaseWatch()
    cluster.run(1)
    assert cluster.seconds_until_failover() == 50


def test_host_that_returns_keeps_its_vm_and_gets_a_new_wait() -> None:
    cluster = cold_start()
    end_wait(cluster)
    cluster.down.clear()
    cluster.run(15)
    assert status(cluster).failover_seconds == 52
    cluster.fail("n1")
    cluster.run(60, has_quorum=False)
    assert cluster.seconds_until_failover(limit=300) is None


def test_outage_does_not_delay_the_failovers_of_a_host_that_was_already_fenced() -> None:
    cluster = HaCluster()
    cluster.add_vm()
    cluster.add_vm("later", autostart_order=1)
    cluster.run(20)
    cluster.fail("n1")
    cluster.seconds_until_failover()
    cluster.run(60, has_quorum=False)
    assert cluster.seconds_until_failover("later") == 1


def test_second_outage_restarts_the_wait() -> None:
    cluster = cold_start()
    cluster.run(300)
    cluster.run(60, has_quorum=False)
    cluster.run(21)
    assert status(cluster).wait_seconds == 580


def test_ended_wait_asks_the_bmc_but_leaves_the_guests_their_time() -> None:
    cluster = cold_start(announced=True)
    cluster.state = leases.put(cluster.state, replace(cluster.state.leases["n1"], watchdog_ms=0))
    cluster.run(30)
    assert not plan_bmc_queries(cluster.state, cluster.watch, cluster.timings)
    end_wait(cluster)
    (query,) = plan_bmc_queries(cluster.state, cluster.watch, cluster.timings)
    assert not query.may_power_off


def test_host_that_is_shutting_down_gets_no_vms_and_shows_its_time() -> None:
    cluster = HaCluster()
    cluster.add_vm()
    cluster.commit(ha.ReleaseLease(host_shuts_down=True), "n1")
    assert (status(cluster).wait_seconds, status(cluster).failover_seconds) == (650, 652)
    (objection,) = constraint_objections(cluster.state, cluster.vm(), "n1")
    assert "shutting down" in objection.reason
