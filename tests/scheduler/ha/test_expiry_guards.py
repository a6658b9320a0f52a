"""The exact moments from which the leader may expire a lease or cut a host's power."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.ha import LeaseState
from blixard.model.replicated.ha import ExpireLease, LeaseRecord, LiftBan
from blixard.scheduler.ha import grace
from blixard.scheduler.ha.expiry import plan_bmc_queries, plan_expiries
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.watch import LeaseWatch, Sighting
from tests.support.clusters.records import NODES, NOW_MS, RUNNING, replica, state_with, vm

TIMINGS = HaTimings()
LEASE = LeaseRecord("n1", lease_ms=30_000, guard=True, watchdog_ms=15_000)
ARMED = vm(armed_epoch=0)


def silent_for(silence_ms: int) -> LeaseWatch:
    return LeaseWatch(NOW_MS, {"n1": Sighting(0, NOW_MS - silence_ms)}, NOW_MS, leader_since_ms=0)


def test_expiry_is_planned_together_with_the_end_of_another_nodes_ban() -> None:
    state = state_with(ARMED, LEASE, LeaseRecord("n2", state=LeaseState.BANNED))
    due_ms, lift = LEASE.fenced_after_ms + TIMINGS.margin_ms, LiftBan("n2", 0)
    assert plan_expiries(state, silent_for(due_ms - 1), TIMINGS) == [lift]
    assert plan_expiries(state, silent_for(due_ms), TIMINGS) == [ExpireLease("n1", 0), lift]
    assert plan_expiries(state, replace(silent_for(due_ms), leader_since_ms=None), TIMINGS) == []


def test_power_is_cut_only_after_the_lease_and_the_margin() -> None:
    state = state_with(ARMED, replace(LEASE, watchdog_ms=0), LeaseRecord("n2"), LeaseRecord("n3"))
    due_ms = LEASE.lease_ms + TIMINGS.margin_ms
    (early,), (due,) = (
        plan_bmc_queries(state, silent_for(ms), TIMINGS) for ms in (due_ms - 1, due_ms)
    )
    assert (early.may_power_off, due.may_power_off) == (False, True)


def test_only_a_replica_taken_since_the_last_stop_has_all_writes() -> None:
    stopped = vm(standbys=(replica(at_rest=vm().rest),))
    assert not grace.may_lose_data(stopped, "n2")
    assert grace.may_lose_data(replace(stopped, **RUNNING), "n2")
    assert grace.may_lose_data(replace(stopped, since_ms=1), "n2")


def test_disarmed_cluster_expires_no_lease() -> None:
    assert not plan_expiries(
        state_with(ARMED, LEASE, ha_disarmed=True), silent_for(NOW_MS), TIMINGS
    )


def test_power_is_not_cut_while_most_nodes_are_silent() -> None:
    leases = (replace(LEASE, node=node, watchdog_ms=0) for node in NODES)
    watch = replace(silent_for(0), sightings=dict.fromkeys(NODES, Sighting(0, since_ms=0)))
    state = state_with(ARMED, vm("db", node="n2", armed_epoch=0), *leases)
    queries = plan_bmc_queries(state, watch, TIMINGS)
    assert [query.may_power_off for query in queries] == [False, False]
