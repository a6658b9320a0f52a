"""With many VMs, the loops of high availability plan in a thread and discard outdated plans."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from blixard.model.replicated import ha
from blixard.model.vm import VmState
from blixard.scheduler.ha.forecast import INLINE_VMS_MAX
from tests.reconcile.ha.test_leader_loop import Leader, leader
from tests.reconcile.ha.test_lease_loop import Node
from tests.reconcile.ha.test_unhealthy_hosts import set_hypervisors
from tests.support.clocks.loop_clock import LoopClock
from tests.support.executed_lines import executed_lines

__all__ = ["leader"]

VMS = INLINE_VMS_MAX + 1


class Threads:
    """Runs each call in a real thread, and holds its result back while `may_finish` is clear."""

    def __init__(self) -> None:
        self.may_finish = asyncio.Event()
        self.may_finish.set()
        self.calls = 0

    async def __call__(self, function: Callable[[], Any]) -> Any:
        self.calls += 1
        with ThreadPoolExecutor(1) as pool:  # Simulated time must stand still meanwhile.
            result = pool.submit(function).result()
        await self.may_finish.wait()
        return result

    def finish_one(self) -> None:
        self.may_finish.set()
        self.may_finish.clear()


@pytest.fixture
def threads(monkeypatch: pytest.MonkeyPatch) -> Threads:
    monkeypatch.setattr(asyncio, "to_thread", threads := Threads())
    return threads


@pytest.fixture
async def node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, threads: Threads
) -> AsyncIterator[Node]:
    node = Node(tmp_path, LoopClock(monkeypatch), on_pool=True)
    for number in range(VMS - 1):
        node.cluster.add_pool_vm(f"vm{number}", memory_mib=32)
    await node.run(6)
    assert armed(node) == VMS
    node.proposed.clear()
    yield node
    await node.crash()


def armed(node: Node) -> int:
    return len(node.cluster.state.armed_by_node.get("n1", ()))


async def test_idle_loop_reads_no_vm(node: Node, threads: Threads) -> None:
    calls = threads.calls
    with executed_lines() as lines:
        await node.run(6)
    assert lines["reconcile/ha/arming.py:plan_arming"]
    assert not [name for name in lines if "VmSets.of" in name or "forecast_host" in name]
    assert not lines["reconcile/ha/arming.py:_has_left"]
    assert threads.calls == calls


async def test_lost_targets_disarm_the_vms_without_a_simulation_on_the_loop(node: Node) -> None:
    set_hypervisors(node.cluster)
    with executed_lines() as lines:
        await node.run(2)
    assert not armed(node)
    assert not lines["scheduler/ha/failover.py:assign_vm"]


async def test_restarted_daemon_keeps_lease_and_vms_while_it_assesses(
    node: Node, threads: Threads
) -> None:
    await node.crash()
    threads.may_finish.clear()
    node.start()
    await node.run(40)
    assert {type(body) for body in node.proposed} == {ha.RenewLease}
    assert (armed(node), node.was_frozen) == (VMS, False)


CHANGES: dict[str, Callable[[Node], object]] = {
    "hosts": lambda node: set_hypervisors(node.cluster),
    "this VM": lambda node: node.cluster.report("web", VmState.PAUSED),
    "another VM": lambda node: node.cluster.report("vm0", VmState.PAUSED),
}


@pytest.mark.parametrize("changed", CHANGES)
async def test_change_during_an_assessment(node: Node, threads: Threads, changed: str) -> None:
    threads.may_finish.clear()
    node.cluster.commit(ha.DisarmVms(uuids=("web",)), "n1")
    await node.run(2)
    CHANGES[changed](node)
    await node.run(1)
    assert not node.is_armed
    threads.finish_one()
    await node.run(2)
    assert node.is_armed == (changed == "another VM")


async def test_vm_on_another_node_causes_an_assessment(node: Node, threads: Threads) -> None:
    calls = threads.calls
    node.cluster.add_pool_vm("other", "n2")
    await node.run(2)
    assert threads.calls == calls + 1


async def test_leader_discards_a_plan_whose_target_became_unhealthy(
    leader: Leader, threads: Threads
) -> None:
    cluster = leader.cluster
    for number in range(len(cluster.state.vms), VMS):
        cluster.add_vm(f"vm{number}", memory_mib=32)
    cluster.commit(ha.ExpireLease(node="n1", renewal=cluster.state.leases["n1"].renewal))
    threads.may_finish.clear()
    await leader.run(2)
    set_hypervisors(cluster)
    threads.may_finish.set()
    await leader.run(1)
    assert leader.nodes() == {"n1"}
    set_hypervisors(cluster, "")
    await leader.run(2)
    assert leader.nodes() == {"n2"}
