"""Which absences count as failures of a host, and what follows once a host keeps failing."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from blixard.model.operation import MigrationWay, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated import ha
from blixard.model.replicated.host_shutdown import ReportHostShutdown
from blixard.model.vm import VmState
from blixard.scheduler.ha.coverage import host_loss_blocker
from blixard.scheduler.ha.forecast import forecast_vm
from blixard.scheduler.migration.plan import choose_target
from blixard.scheduler.placement.filters import placement_objections
from blixard.scheduler.replication.failover_fit import is_poor_failover_target
from blixard.state.ha.host_failures import unstable_nodes
from blixard.state.migration.operations import cancel_cleanup
from blixard.state.vm import crashes
from tests.support.clusters.ha_model import HaCluster


def booted(size: int = 3) -> HaCluster:
    cluster = HaCluster(size)
    cluster.add_pool_vm()
    for node in cluster.names:
        cluster.renew(node, boot="first")
    cluster.run(20)
    return cluster


def disconnect(cluster: HaCluster, node: str = "n1", seconds: int = 35) -> None:
    cluster.fail(node)
    cluster.run(seconds)
    cluster.down.clear()
    cluster.renew(node)


def boot(cluster: HaCluster, node: str = "n1", times: int = 1) -> None:
    for _ in range(times):
        cluster.renew(node, boot=f"boot {cluster.state.leases[node].renewal}")


def failures(cluster: HaCluster, node: str = "n1") -> list[bool]:
    return [failure.is_crash for failure in cluster.state.leases[node].failures or ()]


def migrations(cluster: HaCluster) -> list[MigrationWay]:
    operations = sorted(cluster.state.operations.values(), key=lambda op: op.since_ms)
    return [operation.way for operation in operations]


def test_second_lapse_of_the_lease_starts_a_live_migration() -> None:
    cluster = booted()
    disconnect(cluster, seconds=25)
    disconnect(cluster)
    cluster.run(40)
    assert (failures(cluster), migrations(cluster)) == ([False], [])
    disconnect(cluster)
    assert not migrations(cluster)
    cluster.run(1)
    assert migrations(cluster) == [MigrationWay.LIVE]


def fail_migrations(cluster: HaCluster, count: int) -> None:
    for _ in range(count):
        cluster.run(21)  # The state's clock advances only with each renewal.
        operation = cluster.state.operations[cluster.vm().moving]
        failure = c.AdvanceOperation(
            id=operation.id, seen=operation.state, state=OperationState.FAILED
        )
        cluster.commit(failure, "n1")
        cluster.state = cancel_cleanup(cluster.state, "web", operation.target)


def test_guest_is_restarted_elsewhere_after_two_failed_live_migrations() -> None:
    cluster = booted()
    boot(cluster, times=2)
    fail_migrations(cluster, 2)
    cluster.run(40)
    assert migrations(cluster) == [MigrationWay.LIVE, MigrationWay.LIVE, MigrationWay.RESTART]


def test_failed_restart_elsewhere_is_repeated_only_after_the_next_failure() -> None:
    cluster = booted()
    boot(cluster, times=2)
    fail_migrations(cluster, 2)
    cluster.run(19)
    fail_migrations(cluster, 1)
    cluster.run(300)
    assert migrations(cluster).count(MigrationWay.RESTART) == 1
    boot(cluster)
    cluster.run(40)
    assert migrations(cluster).count(MigrationWay.RESTART) == 2


def test_one_long_absence_with_a_boot_is_one_crash() -> None:
    cluster = booted()
    cluster.fail("n1")
    cluster.commit(c.NoteSilence(node="n1", silent=True))
    cluster.run(200)
    boot(cluster)
    cluster.run(3)  # The node still counts as unreachable.
    assert failures(cluster) == [True]


def test_host_without_armed_vms_fails_only_if_it_is_unreachable() -> None:
    cluster = booted()
    cluster.fail("n2")
    cluster.run(60)
    assert not failures(cluster, "n2")
    cluster.commit(c.NoteSilence(node="n2", silent=True))
    cluster.run(1)
    assert failures(cluster, "n2") == [False]


def shut_down(cluster: HaCluster) -> None:
    cluster.commit(ReportHostShutdown(is_shutting_down=True), "n1")
    cluster.commit(ha.ReleaseLease(host_shuts_down=True), "n1")


@pytest.mark.parametrize(
    "announce",
    [
        shut_down,
        lambda cluster: cluster.commit(ha.ReleaseLease(), "n1"),
        lambda cluster: cluster.commit(c.CordonNode(node="n1")),
    ],
)
def test_planned_reboot_is_no_failure(announce: Callable[[HaCluster], None]) -> None:
    cluster = booted()
    cluster.fail("n1")
    announce(cluster)
    cluster.commit(c.NoteSilence(node="n1", silent=True))
    cluster.run(700)
    boot(cluster)
    assert not failures(cluster)


def test_failures_of_all_hosts_move_nothing_and_are_forgotten_together() -> None:
    cluster = booted()
    cluster.timings = replace(cluster.timings, trust_after_ms=100_000)
    for node in cluster.names * 2:
        boot(cluster, node)
        cluster.run(10)
    for _ in range(100):
        cluster.run(1)
        assert not unstable_nodes(cluster.state)
    assert not any(failures(cluster, node) for node in cluster.names)
    assert not migrations(cluster)


def test_unstable_host_is_avoided_until_its_quiet_period_ends() -> None:
    cluster = booted()
    cluster.timings = replace(cluster.timings, trust_after_ms=100_000)

    def targets() -> set[str]:
        vm, state = cluster.vm(), cluster.state
        without_ha = replace(vm, spec=replace(vm.spec, ha=None))
        migration = choose_target(state, without_ha, MigrationWay.LIVE)
        return {forecast_vm(state, vm, cluster.now_ms).target, migration.node}

    assert targets() == {"n2"}
    boot(cluster, "n2", times=2)
    cluster.run(99)
    assert targets() == {"n3"}
    assert is_poor_failover_target(cluster.state, cluster.vm(), "n2")
    (objection,) = placement_objections(cluster.state, cluster.vm(), "n2")
    assert "node uncordon n2" in objection.reason
    cluster.run(1)
    assert targets() == {"n2"}


def test_maintenance_keeps_the_failures_that_all_hosts_share() -> None:
    cluster = booted()
    for node in cluster.names * 2:
        boot(cluster, node)
    cluster.commit(c.CordonNode(node="n1"))
    cluster.commit(c.UncordonNode(node="n1"))
    assert failures(cluster) == [True, True]
    cluster.commit(c.UncordonNode(node="n1"))
    assert not failures(cluster)


def test_unstable_host_is_still_the_last_failover_target() -> None:
    cluster = booted()
    boot(cluster, "n2", times=2)
    cluster.commit(c.CordonNode(node="n3"))
    cluster.fail("n1")
    assert cluster.seconds_until_failover() and cluster.vm().node == "n2"


def test_disarmed_cluster_counts_no_absence_and_moves_nothing() -> None:
    cluster = booted()
    cluster.commit(ha.SetHaArmed(armed=False))
    disconnect(cluster)
    boot(cluster, times=2)
    cluster.run(20)
    assert (failures(cluster), migrations(cluster)) == ([True, True], [])


def test_fenced_guest_restarts_at_once_and_has_not_crashed() -> None:
    cluster = booted()
    for _ in range(4):
        vm = cluster.vm()
        killed = replace(vm.report, state=VmState.FAILED)
        cluster.commit(c.ReportVm(uuid="web", report=killed, fenced=True), "n1")
        crash = crashes.pending_crash(cluster.vm())
        assert crash and (crashes.delay_seconds(crash), crash.streak, crash.restarts) == (0, 0, 0)
        cluster.commit(crashes.RestartCrashedVm("web", vm.power_generation), "n1")
        cluster.report("web", VmState.RUNNING)


@pytest.mark.parametrize(("pause", "fails_over"), [(0, False), (300, True)])
def test_brake_counts_only_hosts_that_fail_together(pause: int, fails_over: bool) -> None:
    cluster = booted(5)
    cluster.add_vm("db", node="n2", replicas="n4")
    cluster.add_vm("stuck", node="n1", replicas="n2")
    cluster.commit(c.CordonNode(node="n2"))  # One VM of n1 keeps waiting.
    cluster.fail("n1")
    cluster.run(pause)
    assert not host_loss_blocker(cluster.state, "n2")
    cluster.fail("n2")
    assert bool(cluster.seconds_until_failover("db", limit=200)) == fails_over


@pytest.mark.parametrize("returns", [True, False])
def test_failover_waits_for_a_target_whose_daemon_restarts(returns: bool) -> None:
    cluster = booted()
    cluster.fail("n1")
    cluster.run(45)
    cluster.fail("n2")
    cluster.commit(ha.ReleaseLease(), "n2")
    assert forecast_vm(cluster.state, cluster.vm(), cluster.now_ms).target == "n2"
    assert cluster.seconds_until_failover(limit=15) is None
    cluster.renew("n2") if returns else cluster.commit(c.NoteSilence(node="n2", silent=True))
    cluster.run(1)
    assert cluster.vm().node == ("n2" if returns else "n3")
