"""Operations with several VMs between hosts with fake hypervisors, driven by whoever leads."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import DomainState
from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.operation import (
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    StepRecord,
    StepState,
)
from blixard.model.placement import NodeState
from blixard.model.record import Outcome
from blixard.model.vm import Power, VmState
from blixard.reconcile.drain import loop as drain_loop
from blixard.state.cluster import ClusterState
from blixard.state.migration.drain import node_state
from tests.support.clusters.in_process_hosts import Hosts, SharedLog

_S = OperationState


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[Hosts]:
    hosts = Hosts(tmp_path)
    await hosts.start()
    yield hosts
    await hosts.stop()


def states(one: OperationRecord) -> list[StepState]:
    """How far its steps are."""
    return [step.state for step in one.plan.steps] if one.plan else []


async def test_a_node_is_emptied(hosts: Hosts) -> None:
    vms = [await hosts.vm(f"web{number}") for number in range(5)]
    one = await hosts.wait_finished(hosts.drain("n1"))
    assert one.state is _S.COMPLETED, one
    assert one.message == "5 VMs moved"
    assert states(one) == [StepState.DONE] * 5
    for vm in vms:
        assert await hosts.running(vm.uuid) in (["n2"], ["n3"])
    assert not hosts.state.vms_on("n1")
    assert node_state(hosts.state, "n1") is NodeState.DRAINED


async def test_it_goes_on_under_another_leader(hosts: Hosts) -> None:
    vms = [await hosts.vm(f"web{number}") for number in range(5)]
    key = hosts.drain("n1", at_once=1)
    await hosts.until(lambda: StepState.DONE in states(hosts.state.operations[key]))
    await hosts["n1"].plans.close()
    hosts.set_leader("n3")
    one = await hosts.wait_finished(key)
    assert one.state is _S.COMPLETED, one
    moves = [move for move in hosts.state.operations.values() if move.part_of == key]
    assert sorted(move.name for move in moves) == [vm.name for vm in vms], "each moves once"


async def test_a_drain_that_is_cancelled_leaves_the_node_as_it_was(hosts: Hosts) -> None:
    for number in range(4):
        await hosts.vm(f"web{number}")
    key = hosts.drain("n1", at_once=1)
    await hosts.until(lambda: StepState.DONE in states(hosts.state.operations[key]))
    hosts.commit(c.CancelOperation(id=key))
    one = await hosts.wait_finished(key)
    assert (one.state, one.message) == (_S.CANCELLED, "cancelled by order")
    assert hosts.state.vms_on("n1"), "nothing new has begun"
    assert node_state(hosts.state, "n1") is NodeState.ACTIVE
    assert all(vm.moving is not None and not vm.moving for vm in hosts.state.vms.values())


async def test_a_guest_that_is_shut_down_starts_with_its_node(hosts: Hosts) -> None:
    vm = await hosts.vm()
    step = StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.SHUT_DOWN)
    one = await hosts.wait_finished(
        hosts.start_operation(OperationKind.DRAIN_NODE, step, source="n1")
    )
    assert (one.state, one.message) == (
        _S.COMPLETED,
        "0 VMs moved; web1 is off until n1 takes VMs again",
    )
    assert await hosts.domain_states(vm.uuid) == {"n1": DomainState.STOPPED}
    hosts.commit(c.UncordonNode(node="n1"))
    await hosts.until(lambda: hosts.state.vms[vm.uuid].report.state is VmState.RUNNING)
    assert await hosts.running(vm.uuid) == ["n1"]


async def test_a_guest_that_is_just_being_shut_down_starts_again_where_that_is_cancelled(
    hosts: Hosts,
) -> None:
    vm = await hosts.vm()
    step = StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.SHUT_DOWN)
    key = hosts.start_operation(OperationKind.DRAIN_NODE, step, source="n1")
    await hosts.until(lambda: hosts.state.vms[vm.uuid].power is Power.STOPPED)
    hosts.commit(c.CancelOperation(id=key))
    assert (await hosts.wait_finished(key)).state is _S.CANCELLED
    await hosts.until(lambda: hosts.state.vms[vm.uuid].settled)
    assert await hosts.running(vm.uuid) == ["n1"]


async def test_a_leader_rests_after_a_drain_in_which_a_move_was_refused(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    propose = SharedLog.propose

    def refuse(log: SharedLog, body: c.Body, proposer: str) -> Outcome:
        if isinstance(body, c.BeginMigration):
            return Outcome(code=Code.FAILED_PRECONDITION, message="no")
        return propose(log, body, proposer)

    await hosts.vm()
    monkeypatch.setattr(drain_loop, "REFUSAL_BACKOFF_SECONDS", 0.3)
    monkeypatch.setattr(SharedLog, "propose", refuse)
    key = hosts.drain("n1")
    await hosts.until(lambda: hosts.state.operations[key].message == "waits: no")
    hosts.commit(c.CancelOperation(id=key))
    assert (await hosts.wait_finished(key)).state is _S.CANCELLED
    await asyncio.sleep(drain_loop.REFUSAL_BACKOFF_SECONDS)  # it could be tried again now
    looks = 0

    def look(state: ClusterState) -> None:
        nonlocal looks
        looks += 1

    monkeypatch.setattr(drain_loop, "active_batch", look)
    for _ in range(1000):
        await asyncio.sleep(0)
    assert looks < 10


async def test_a_vm_on_its_way_to_the_node_is_sent_on(hosts: Hosts) -> None:
    vm = await hosts.vm(node="n2")
    hosts.migrate("web1", "n1")
    step = StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE)
    one = await hosts.wait_finished(
        hosts.start_operation(OperationKind.DRAIN_NODE, step, source="n1")
    )
    assert one.state is _S.COMPLETED
    assert await hosts.running(vm.uuid) != ["n1"]
