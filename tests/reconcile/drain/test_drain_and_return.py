"""A drain and a return migrate the VMs as planned."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model.operation import OperationRecord, OperationState, StepState
from blixard.model.placement import NodeState
from blixard.model.replicated import commands as c
from blixard.model.requests import Returning
from blixard.scheduler.drain.batch import BatchOptions, BatchPlan
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.drain.move_back import plan_return
from blixard.services.views.operations import operation_view
from blixard.state.migration.drain import node_state
from tests.support.clusters.in_process_hosts import Hosts


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[Hosts]:
    hosts = Hosts(tmp_path)
    await hosts.start()
    yield hosts
    await hosts.stop()


async def run_batch(hosts: Hosts, planned: BatchPlan) -> tuple[OperationRecord, dict[str, str]]:
    """Run the batch. Return the finished operation and the planned target of each VM."""
    assert isinstance(planned.body, c.BeginPlan)
    key = f"{len(hosts.state.operations) + 1:08x}"
    operation = replace(planned.body.operation, id=key)
    assert operation.plan
    hosts.commit(c.BeginPlan(operation=operation))
    return await hosts.wait_finished(key), {step.vm: step.target for step in operation.plan.steps}


async def test_vms_migrate_to_their_planned_targets_and_return(hosts: Hosts) -> None:
    vms = [await hosts.vm(f"web{number}") for number in range(5)]
    reason = "new kernel"
    operation, planned = await run_batch(
        hosts, plan_drain(hosts.state, "n1", BatchOptions(), reason=reason)
    )
    assert operation.state is OperationState.COMPLETED, operation
    assert {vm.uuid: hosts.state.vms[vm.uuid].node for vm in vms} == planned
    assert set(planned.values()) == {"n2", "n3"}
    assert node_state(hosts.state, "n1") is NodeState.DRAINED
    assert hosts.state.cordons["n1"].reason == reason
    hosts.commit(c.UncordonNode(node="n1"))
    return_plan = plan_return(hosts.state, "n1", BatchOptions(), Returning.ALL)
    operation, _ = await run_batch(hosts, return_plan)
    assert operation.state is OperationState.COMPLETED, operation
    view = operation_view(operation, hosts.state)
    assert {step.state for step in view.steps} == {StepState.DONE}
    assert view.progress.bytes_done == view.progress.bytes_total
    for vm in vms:
        assert await hosts.running(vm.uuid) == ["n1"]
    assert plan_return(hosts.state, "n1", BatchOptions(), Returning.ALL) == BatchPlan(None)
