"""What is planned for a node's VMs is carried out as it was planned, there and back."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.operation import OperationRecord, OperationState, StepState
from blixard.model.placement import NodeState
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


async def carried_out(hosts: Hosts, planned: BatchPlan) -> tuple[OperationRecord, dict[str, str]]:
    """The operation once it is over, and the targets that were planned, by the VM."""
    assert isinstance(planned.body, c.BeginPlan)
    key = f"{len(hosts.state.operations) + 1:08x}"
    one = replace(planned.body.operation, id=key)
    assert one.plan
    hosts.commit(c.BeginPlan(operation=one))
    return await hosts.wait_finished(key), {step.vm: step.target for step in one.plan.steps}


async def test_vms_go_where_it_was_planned_and_come_back(hosts: Hosts) -> None:
    vms = [await hosts.vm(f"web{number}") for number in range(5)]
    reason = "new kernel"
    one, planned = await carried_out(
        hosts, plan_drain(hosts.state, "n1", BatchOptions(), reason=reason)
    )
    assert one.state is OperationState.COMPLETED, one
    assert {vm.uuid: hosts.state.vms[vm.uuid].node for vm in vms} == planned
    assert set(planned.values()) == {"n2", "n3"}
    assert node_state(hosts.state, "n1") is NodeState.DRAINED
    assert hosts.state.cordons["n1"].reason == reason
    hosts.commit(c.UncordonNode(node="n1"))
    back = plan_return(hosts.state, "n1", BatchOptions(), Returning.ALL)
    one, _ = await carried_out(hosts, back)
    assert one.state is OperationState.COMPLETED, one
    seen = operation_view(one, hosts.state)
    assert {step.state for step in seen.steps} == {StepState.DONE}
    assert seen.progress.bytes_done == seen.progress.bytes_total
    for vm in vms:
        assert await hosts.running(vm.uuid) == ["n1"]
    assert plan_return(hosts.state, "n1", BatchOptions(), Returning.ALL) == BatchPlan(None)
