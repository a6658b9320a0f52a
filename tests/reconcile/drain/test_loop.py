"""The leader runs batch operations across hosts with fake hypervisors."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import DomainState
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
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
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


def step_states(operation: OperationRecord) -> list[StepState]:
    return [step.state for step in operation.plan.steps] if operation.plan else []


async def test_drain_migrates_all_vms_off_the_node(hosts: Hosts) -> None:
    vms = [await hosts.vm(f"web{number}") for number in range(5)]
    operation = await hosts.wait_finished(hosts.drain("n1"))
    assert operation.state is _S.COMPLETED, operation
    assert operation.message == "5 VMs migrated"
    assert step_states(operation) == [StepState.DONE] * 5
    for vm in vms:
        assert await hosts.running(vm.uuid) in (["n2"], ["n3"])
    assert not hosts.state.vms_on("n1")
    assert node_state(hosts.state, "n1") is NodeState.DRAINED


async def test_drain_continues_under_a_new_leader(hosts: Hosts) -> None:
    vms = [await hosts.vm(f"web{number}") for number in range(5)]
    key = hosts.drain("n1", at_once=1)
    await hosts.until(lambda: StepState.DONE in step_states(hosts.state.operations[key]))
    await hosts["n1"].plans.close()
    hosts.set_leader("n3")
    operation = await hosts.wait_finished(key)
    assert operation.state is _S.COMPLETED, operation
    migrations = [
        migration for migration in hosts.state.operations.values() if migration.part_of == key
    ]
    assert sorted(migration.name for migration in migrations) == [vm.name for vm in vms], (
        "each VM migrates once"
    )


async def test_cancelled_drain_uncordons_the_node_and_starts_no_more_migrations(
    hosts: Hosts,
) -> None:
    for number in range(4):
        await hosts.vm(f"web{number}")
    key = hosts.drain("n1", at_once=1)
    await hosts.until(lambda: StepState.DONE in step_states(hosts.state.operations[key]))
    hosts.commit(c.CancelOperation(id=key))
    operation = await hosts.wait_finished(key)
    assert (operation.state, operation.message) == (_S.CANCELLED, "cancelled on request")
    assert hosts.state.vms_on("n1"), "no further migration started"
    assert node_state(hosts.state, "n1") is NodeState.ACTIVE
    assert all(vm.moving is not None and not vm.moving for vm in hosts.state.vms.values())


async def test_vm_stopped_by_a_drain_starts_when_the_node_is_uncordoned(hosts: Hosts) -> None:
    vm = await hosts.vm()
    step = StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.SHUT_DOWN)
    operation = await hosts.wait_finished(
        hosts.start_operation(OperationKind.DRAIN_NODE, step, source="n1")
    )
    assert (operation.state, operation.message) == (
        _S.COMPLETED,
        "0 VMs migrated; web1 is stopped until n1 is uncordoned",
    )
    assert await hosts.domain_states(vm.uuid) == {"n1": DomainState.STOPPED}
    hosts.commit(c.UncordonNode(node="n1"))
    await hosts.until(lambda: hosts.state.vms[vm.uuid].report.state is VmState.RUNNING)
    assert await hosts.running(vm.uuid) == ["n1"]


async def test_vm_being_stopped_by_a_drain_restarts_when_the_drain_is_cancelled(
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


async def test_leader_is_idle_after_a_drain_with_a_refused_migration(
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
    await hosts.until(lambda: hosts.state.operations[key].message == "waiting: no")
    hosts.commit(c.CancelOperation(id=key))
    assert (await hosts.wait_finished(key)).state is _S.CANCELLED
    await asyncio.sleep(drain_loop.REFUSAL_BACKOFF_SECONDS)  # let the backoff expire
    passes = 0

    def count_pass(state: ClusterState) -> None:
        nonlocal passes
        passes += 1

    monkeypatch.setattr(drain_loop, "active_batch", count_pass)
    for _ in range(1000):
        await asyncio.sleep(0)
    assert passes < 10


async def test_vm_migrating_to_the_drained_node_is_migrated_away_again(hosts: Hosts) -> None:
    vm = await hosts.vm(node="n2")
    hosts.migrate("web1", "n1")
    step = StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE)
    operation = await hosts.wait_finished(
        hosts.start_operation(OperationKind.DRAIN_NODE, step, source="n1")
    )
    assert operation.state is _S.COMPLETED
    assert await hosts.running(vm.uuid) != ["n1"]
