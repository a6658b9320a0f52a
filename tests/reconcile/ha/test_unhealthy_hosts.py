"""The lease loop arms only VMs that could fail over, and hands over VMs that it cannot run."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.ha import HaMode, HaState, LeaseState
from blixard.model.placement import PlacementRules
from blixard.model.replicated import commands as c
from blixard.model.replicated import ha
from blixard.model.replicated.handover import CancelHandover
from blixard.model.vm_recovery import ReportOldDisk
from blixard.reconcile.ha.last_changes import DEADLINE_SECONDS
from blixard.reconcile.ha.prospects import Prospects, assess
from blixard.scheduler.ha.handover import begin_command
from blixard.services.views.ha import host_loss
from blixard.state.tables import vms as vm_table
from tests.reconcile.ha.test_lease_loop import Node
from tests.support.clocks.loop_clock import LoopClock
from tests.support.clusters.ha_model import HaCluster

HUNG = "/mnt/nas does not respond"


@pytest.fixture
async def node(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Node]:
    running = Node(tmp_path, LoopClock(monkeypatch), on_pool=getattr(request, "param", True))
    await running.run(5)
    assert running.is_armed
    yield running
    await running.stop()


def reach_failover_limit(cluster: HaCluster) -> None:
    vm = replace(cluster.vm(), failover_ages_ms=(cluster.state.age_ms,) * 2)
    cluster.state = vm_table.put(cluster.state, vm)


def set_hypervisors(cluster: HaCluster, problem: str = "hung") -> None:
    for name in ("n2", "n3"):
        cluster.report_health(name, hypervisor=problem)


BLOCKERS: dict[str, Callable[[HaCluster], object]] = {
    "has a capacity of": lambda cluster: cluster.commit(
        c.SetPlacementRules(rules=PlacementRules(host_memory_mib=24_000))
    ),
    "has failed over 2 times": reach_failover_limit,
    "is unhealthy": set_hypervisors,
    "is cordoned": lambda cluster: [cluster.propose(c.CordonNode(node=n)) for n in ("n2", "n3")],
    "no quorum": lambda cluster: cluster.commit(c.NoteSilence(node="n3", silent=True)),
}


@pytest.mark.parametrize("node", [True, False], ids=["pool", "replica"], indirect=True)
@pytest.mark.parametrize("reason", BLOCKERS)
async def test_guest_that_could_not_fail_over_survives_a_partition(node: Node, reason: str) -> None:
    BLOCKERS[reason](node.cluster)
    await node.run(2)
    (status,) = host_loss(node.cluster.state, "n1", node.cluster.now_ms).vms
    assert (status.state, status.armed) == (HaState.UNPROTECTED, False)
    assert reason in status.message
    node.disconnect()
    await node.run(70)
    assert (node.was_frozen, node.cluster.vm().node) == (False, "n1")


async def test_flapping_target_disarms_the_vm_once(node: Node) -> None:
    node.proposed.clear()
    for problem in ("hung", "") * 4:
        set_hypervisors(node.cluster, problem)
        await node.run(10)
    await node.run(10)
    changes = [type(body) for body in node.proposed if not isinstance(body, ha.RenewLease)]
    assert changes == [ha.DisarmVms, ha.ArmVms]


def viable(cluster: HaCluster, *, needs_voters: bool = True) -> frozenset[str]:
    return assess(
        Prospects(),
        cluster.state,
        "n1",
        now=0,
        now_ms=cluster.now_ms,
        lease_seconds=30,
        needs_voters=needs_voters,
    ).viable


def test_exactly_the_viable_vms_of_a_full_host_fail_over() -> None:
    cluster = HaCluster()
    for name in ("n2", "n3"):
        cluster.add_vm(f"on-{name}", name, replicas="", memory_mib=3000, ha=HaMode.NONE)
    cluster.commit(c.SetPlacementRules(rules=PlacementRules(enforced=False)))
    for number in range(50):
        cluster.add_pool_vm(f"vm{number}", memory_mib=32 + number)
    expected = viable(cluster)
    assert 0 < len(expected) < 50
    cluster.fail("n1")
    cluster.run(52)
    assert {vm.uuid for vm in cluster.state.vms.values() if vm.is_recovered} == expected


def test_unreachable_voter_disarms_nothing_with_etcd() -> None:
    cluster = HaCluster()
    cluster.add_vm()
    cluster.commit(c.NoteSilence(node="n3", silent=True))
    assert (viable(cluster), viable(cluster, needs_voters=False)) == (set(), {"web"})


@pytest.mark.parametrize(("size", "expected"), [(5, set()), (7, {"web"})])
def test_vm_is_disarmed_if_one_more_loss_would_stop_failovers(
    size: int, expected: set[str]
) -> None:
    cluster = HaCluster(size)
    cluster.add_vm()
    cluster.commit(ha.ExpireLease(node="n4", renewal=cluster.state.leases["n4"].renewal))
    assert viable(cluster) == expected


async def test_handed_over_guest_stays_forbidden_until_its_domain_is_removed(node: Node) -> None:
    node.cluster.report_pool("n1", "not mounted")
    await node.run(70)
    assert node.cluster.vm().node == "n2"
    assert node.cluster.state.leases["n1"].state is LeaseState.ACTIVE
    assert node.loop.guard.instructions.lost == {"web"}
    assert not node.loop.guard.instructions.shared, "another guest's slow exit must cause no reset"
    assert await node.loop.end_lost_guest("web") is False, "a handover is no split brain"
    (old_disk,) = node.cluster.state.old_disks
    node.cluster.commit(ReportOldDisk(id=old_disk), "n1")
    await node.run(2)
    assert not node.loop.guard.instructions.lost


async def test_handover_waits_for_a_step_that_may_write_to_the_pool(node: Node) -> None:
    busy = {"web"}
    node.loop.watch_work(busy.__contains__)
    node.cluster.report_pool("n1", "not mounted")
    await node.run(80)
    assert node.cluster.vm().node == "n1"
    assert node.loop.is_frozen("web") and node.loop.start_blocker(node.cluster.vm())
    busy.clear()
    await node.run(3)
    assert node.cluster.vm().node == "n2"


@pytest.mark.parametrize("has_other_guest", [False, True])
async def test_guest_that_cannot_exit_ends_the_lease_only_if_no_other_guest_works(
    node: Node, has_other_guest: bool
) -> None:
    node.guard.change = lambda status: status._replace(alive=status.frozen)
    node.cluster.report_pool("n1", HUNG)
    await node.run(70)
    assert node.cluster.vm().current_handover and not node.cluster.vm().is_handed_over
    if has_other_guest:
        node.cluster.add_vm("plain", replicas="", ha=HaMode.NONE)
    await node.run(80)
    assert node.cluster.vm().node == ("n1" if has_other_guest else "n2")
    assert not any(disk.handed_over for disk in node.cluster.state.old_disks.values())


async def test_manual_handover_holds_a_lease_while_the_guest_exits(node: Node) -> None:
    node.cluster.commit(ha.SetHaArmed(armed=False))
    await node.run(35)
    assert not node.loop.guard.lease_holds
    node.guard.change = lambda status: status._replace(alive=status.frozen)
    node.cluster.commit(begin_command(node.cluster.state, node.cluster.vm(), is_automatic=False))
    await node.run(40)
    assert node.loop.guard.lease_holds


async def test_node_keeps_its_lease_for_a_foreign_guest_that_the_state_lacks(node: Node) -> None:
    foreign = {"legacy"}
    await node.stop()
    node.start(has_only_own_guests=lambda: not foreign)
    await node.run(5)
    node.guard.change = lambda status: status._replace(alive=status.frozen)
    node.cluster.report_pool("n1", HUNG)
    await node.run(150)
    assert node.cluster.vm().node == "n1"
    foreign.clear()
    await node.run(55)
    assert node.cluster.vm().node == "n2"


@pytest.mark.parametrize("node", [False], indirect=True)
@pytest.mark.parametrize("end", ["sent", "failed", "hung", "cancelled", "hypervisor down"])
async def test_guest_is_killed_only_after_its_last_changes(node: Node, end: str) -> None:
    cluster, result = node.cluster, asyncio.get_running_loop().create_future()

    async def send(uuid: str) -> None:
        await asyncio.wait([result])
        result.result()

    node.loop.before_handover(send)
    begin = begin_command(cluster.state, cluster.vm(), is_automatic=False)
    cluster.commit(begin)
    await node.run(3)
    assert not node.loop.guard.instructions.lost and not cluster.vm().is_handed_over
    if end == "sent":
        result.set_result(None)
    elif end == "failed":
        result.set_exception(BlixardError(Code.UNAVAILABLE, "the guest cannot be paused"))
    elif end == "cancelled":
        cluster.commit(CancelHandover(uuid="web", id=begin.expect_revision))
    elif end == "hypervisor down":
        cluster.report_health("n1", hypervisor="hung")
    await node.run(int(DEADLINE_SECONDS) if end == "hung" else 3)
    is_killed = "web" in node.loop.guard.instructions.lost
    assert is_killed == cluster.vm().is_handed_over == (end != "cancelled")
