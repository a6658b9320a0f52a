"""The shared forecast always equals a new simulation, and routine changes need no simulation."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.replicated import ha
from blixard.model.vm import VmState
from blixard.reconcile.ha.prospects import Prospects, assess
from blixard.scheduler.ha.failover import assign, assign_vm
from blixard.scheduler.ha.forecast import TIMINGS, forecast_host, forecast_vm, period_of
from blixard.scheduler.ha.forecast_inputs import UNRELATED_FIELDS
from blixard.services.views import records as views
from blixard.services.views.ha import host_losses, vm_ha
from blixard.state.scope import Scope
from blixard.state.tables import vms as vm_table
from tests.support.clusters.ha_model import HaCluster
from tests.support.executed_lines import executed_lines


@pytest.fixture
def cluster() -> HaCluster:
    """The VMs of n1 compete for the capacity of the other nodes."""
    cluster = HaCluster()
    for node in ("n2", "n3"):
        cluster.add_vm(f"on-{node}", node, replicas="", memory_mib=2000)
    for name in ("a", "b"):
        cluster.add_vm(name, replicas="n2 n3", memory_mib=900)
        cluster.add_pool_vm(f"pool-{name}", memory_mib=900)
    return cluster


def change_randomly(cluster: HaCluster, rng: random.Random) -> None:
    node, name = rng.choice(("n2", "n3")), rng.choice(sorted(cluster.state.vms))
    problem = rng.choice(("", "", "broken"))

    def set_brake() -> None:
        age_ms = cluster.state.age_ms - TIMINGS.failover_window_ms + 30_000
        vm = replace(cluster.vm(name), failover_ages_ms=(age_ms,) * TIMINGS.failovers_max)
        cluster.state = vm_table.put(cluster.state, vm)

    routine: list[Callable[[], object]] = [
        lambda: cluster.renew(node, turn=cluster.state.leases[node].turn),
        lambda: cluster.replicate(rng.choice("ab"), n2=rng.randrange(170), n3=rng.randrange(170)),
    ]
    others: list[Callable[[], object]] = [
        set_brake,
        lambda: cluster.report(name, VmState.STOPPED if problem else VmState.RUNNING),
        lambda: cluster.report_health(node, hypervisor=problem),
        lambda: cluster.report_pool(node, problem),
        lambda: cluster.propose((c.CordonNode if problem else c.UncordonNode)(node=node)),
        lambda: cluster.propose(ha.ReleaseLease(host_shuts_down=True), node),
        lambda: cluster.propose(
            ha.DisarmVms(uuids=(name,)) if problem else cluster.arming(name), "n1"
        ),
    ]
    cluster.now_ms += rng.randrange(15_000)
    rng.choice(rng.choice((routine, others)))()


@pytest.mark.parametrize("steps", [120, pytest.param(1500, marks=pytest.mark.long)])
def test_forecast_is_never_stale(cluster: HaCluster, steps: int) -> None:
    rng = random.Random(steps)
    for _ in range(steps):
        change_randomly(cluster, rng)
        state, now_ms, if_armed = cluster.state, cluster.now_ms, rng.random() < 0.3
        if rng.random() < 0.1:
            state = Scope([rng.choice(("default", "other"))]).view(state)
        times = {"failed_at_ms": now_ms, "age_ms": state.age_ms, "timings": TIMINGS}
        # The simulation fails if it reads a table that the forecast does not compare.
        tables = (name for name in UNRELATED_FIELDS if not name.endswith("_ms"))
        inputs = replace(state, **dict.fromkeys(tables, object()))
        expected = assign(inputs, "n1", **times, if_armed=if_armed)
        assert forecast_host(state, "n1", now_ms, if_armed=if_armed) == expected
        for vm in state.vms_on("n1"):
            assert forecast_vm(state, vm, now_ms) == assign_vm(inputs, vm, **times)


def test_tenants_and_dry_runs_get_forecasts_of_their_own(cluster: HaCluster) -> None:
    state, vm, now_ms = cluster.state, cluster.vm("a"), cluster.now_ms
    assert len(forecast_host(state, "n1", now_ms)) == 4
    assert forecast_vm(state, vm, now_ms).target
    grown = replace(vm, spec=replace(vm.spec, memory_mib=4000))
    assert not forecast_vm(state, grown, now_ms).target
    state = vm_table.put(state, grown)
    assert "too much is in use" not in forecast_vm(state, grown, now_ms).reason
    assert "too much is in use" in forecast_vm(Scope(["default"]).view(state), grown, now_ms).reason


async def test_views_and_arming_share_a_forecast_that_outlasts_renewals(cluster: HaCluster) -> None:
    host_losses(cluster.state, cluster.now_ms)
    vm_ha(cluster.vm("a"), cluster.state, cluster.now_ms)
    cluster.run(100)
    cluster.report_pool("n2", "", free_mib=1234)
    state, now_ms = cluster.state, cluster.now_ms
    with executed_lines() as lines:
        host_losses(state, now_ms)
        vm_ha(cluster.vm("a"), state, now_ms)
        assess(Prospects(), state, "n1", now=0, now_ms=now_ms, lease_seconds=30, needs_voters=True)
    assert lines["scheduler/ha/forecast.py:forecast_host"]
    assert not lines["scheduler/ha/failover.py:assign_vm"]


def test_period_ends_with_a_replica_or_a_brake(cluster: HaCluster) -> None:
    now_ms, window_ms = cluster.now_ms, TIMINGS.failover_window_ms
    period = period_of([replace(cluster.vm("a"), failover_ages_ms=(0,))], now_ms, 0)
    assert period.includes(now_ms + 150_000, window_ms - 1)
    assert not period.includes(now_ms + 150_001, 0)
    assert not period.includes(now_ms, window_ms)
    assert not period.includes(now_ms - 1, 0), "the clock was set back"


def test_count_of_running_vms_agrees_with_their_status(cluster: HaCluster) -> None:
    cluster.report("a", VmState.STOPPED)
    cluster.commit(c.DeleteVm(uuid="b", stop_force=True, stop_timeout_seconds=0))
    cluster.commit(c.NoteSilence(node="n2", silent=True))
    state = cluster.state
    states = [views.status(vm, state).state for vm in state.vms.values()]
    assert views.count_running(state) == states.count(VmState.RUNNING) == 3
