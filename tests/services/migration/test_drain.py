"""Nodes are cordoned, emptied and filled again by their cluster; what begins is in the state."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import governing_requests as g
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import (
    Operation,
    OperationKind,
    OperationState,
    PlannedWay,
    StepState,
    Unmovable,
)
from blixard.model.placement import NodeState
from blixard.model.vm import DesiredState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.migration.operations import record_drain

NODE = "NodeService/"


@pytest.fixture
async def node(node: InProcessNode) -> InProcessNode:
    """n1 with the guests a and b and the VM c, which is off; n2 and n3 are as large, and empty."""
    for name in "abc":
        state = DesiredState.STOPPED if name == "c" else DesiredState.STARTED
        await node.apply(name, image="tiny", state=state, memory_mib=512 if name == "b" else 256)
        await node.wait(name, WaitCondition.DEFINED if name == "c" else WaitCondition.RUNNING)
    for number in (2, 3):
        await node.join(number)
        name = f"n{number}"
        await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name=name)), name)
    return node


async def drained(node: InProcessNode, **more: object) -> r.PlanReply:
    request = r.DrainNodeRequest(**{"name": "n1"} | more)  # type: ignore[arg-type]
    reply: r.PlanReply = await node.call(f"{NODE}DrainNode", request)
    return reply


async def shown(node: InProcessNode, name: str = "n1") -> tuple[NodeState, str]:
    reply = await node.call(f"{NODE}ListNodes", r.ListNodesRequest())
    found = {one.name: one for one in reply.nodes}[name]
    return found.state, found.reason


def operation(reply: r.PlanReply) -> Operation:
    assert reply.operation is not None
    return reply.operation


async def test_a_drain_begins_once_with_the_plan_that_its_dry_run_shows(
    node: InProcessNode,
) -> None:
    before = node.digest()
    dry = await drained(node, dry_run=True, reason="new kernel")
    assert (node.digest(), dry.changed, operation(dry).id) == (before, True, "")
    wet = await drained(node, reason="new kernel")
    one = operation(wet)
    assert (one.kind, one.source, one.state) == (
        OperationKind.DRAIN_NODE,
        "n1",
        OperationState.PREPARING,
    )
    assert [(step.name, step.way) for step in one.steps] == [
        ("b", PlannedWay.LIVE),
        ("a", PlannedWay.LIVE),
    ]
    assert one.steps == operation(dry).steps
    assert {step.target for step in one.steps} == {"n2", "n3"}, "each goes where most is free"
    assert all(step.bytes >= 256 << 20 for step in one.steps)
    assert wet.warnings == ("VM c is off, and stays there",)
    assert await shown(node) == (NodeState.DRAINING, "new kernel")
    again = await drained(node)
    assert (again.changed, operation(again).id) == (False, one.id)


async def test_a_cordon_holds_its_reason_until_it_is_taken_back(node: InProcessNode) -> None:
    async def cordoned(reason: str = "") -> bool:
        request = r.CordonNodeRequest(name="n2", reason=reason)
        reply: r.NodeReply = await node.call(f"{NODE}CordonNode", request)
        assert reply.node is not None
        assert reply.node.state is NodeState.DRAINED, "no guest is on there"
        return reply.changed

    reasons = ("disk", "", "disk", "fans")
    assert [why for why in reasons if await cordoned(why)] == ["disk", "fans"]
    assert await shown(node, "n2") == (NodeState.DRAINED, "fans")
    for changed in (True, False):
        reply = await node.call(f"{NODE}UncordonNode", r.UncordonNodeRequest(name="n2"))
        assert (reply.changed, reply.node.state) == (changed, NodeState.ACTIVE)
    with pytest.raises(BlixardError, match=r"no node n9 \(nodes: n1, n2, n3\)") as caught:
        await node.call(f"{NODE}CordonNode", r.CordonNodeRequest(name="n9"))
    assert caught.value.code is Code.NOT_FOUND


async def test_an_empty_node_is_cordoned_and_that_is_all(node: InProcessNode) -> None:
    first = await drained(node, name="n2", reason="disk")
    assert (first.changed, first.operation) == (True, None)
    assert await shown(node, "n2") == (NodeState.DRAINED, "disk")
    assert not (await drained(node, name="n2")).changed


async def test_who_cannot_move_stops_a_drain_before_it_begins(node: InProcessNode) -> None:
    taken = r.CreateVmSnapshotRequest(name="b", snapshot="s")
    await node.call("VmService/CreateVmSnapshot", taken)
    waited = r.WaitVmSnapshotRequest(name="b", snapshot="s", timeout_seconds=60)
    await node.call("VmService/WaitVmSnapshot", waited)
    for dry_run in (True, False):
        with pytest.raises(BlixardError, match="VM b cannot move while it runs: ") as caught:
            await drained(node, dry_run=dry_run)
        assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "unmovable")
        assert "VM a" not in caught.value.message
        assert (node.state.cordons, node.state.operations) == (type(node.state.cordons)(),) * 2
    for unmovable, way, state in (
        (Unmovable.SHUT_DOWN, PlannedWay.SHUT_DOWN, StepState.WAITING),
        (Unmovable.LEAVE, PlannedWay.LEAVE, StepState.DONE),
    ):
        first, second = operation(await drained(node, unmovable=unmovable, dry_run=True)).steps
        assert (first.name, first.way, first.state, first.target) == ("b", way, state, "")
        assert "snapshot" in first.reason
        assert (second.name, second.way) == ("a", PlannedWay.LIVE)


async def test_a_policy_binds_each_vm_that_a_drain_moves(node: InProcessNode) -> None:
    async def forbid(method: str, when: str) -> None:
        text = f'forbid (principal, action == Action::"{method}", resource) when {{ {when} }};'
        await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))

    await forbid("VmService/CreateVm", 'resource.node == "n2"')
    assert {step.target for step in operation(await drained(node, dry_run=True)).steps} == {"n3"}
    await forbid("VmService/MigrateVm", 'resource.name == "a"')
    with pytest.raises(BlixardError, match="begun: VM a: a policy forbids the VM there"):
        await drained(node)
    await forbid(f"{NODE}DrainNode", 'resource.node == "n1"')
    with pytest.raises(BlixardError, match="by policy night") as caught:
        await drained(node)
    assert caught.value.code is Code.PERMISSION_DENIED
    assert (await drained(node, name="n2")).changed


async def test_the_load_is_evened_out_and_a_drain_waits_for_that(node: InProcessNode) -> None:
    async def balanced(**more: bool) -> r.PlanReply:
        request = r.BalanceClusterRequest(**more)  # type: ignore[arg-type]
        reply: r.PlanReply = await node.call("ClusterService/BalanceCluster", request)
        return reply

    await node.apply("d", memory_mib=1024, image="tiny", state=DesiredState.STARTED, on_node="n1")
    await node.apply("d", on_node="*")
    await node.wait("d", WaitCondition.RUNNING)
    dry = operation(await balanced(dry_run=True))
    assert dry.steps, "n2 and n3 are empty"
    assert all("n1 goes from" in step.reason and step.bytes for step in dry.steps)
    wet = operation(await balanced())
    assert [step.name for step in wet.steps] == [step.name for step in dry.steps]
    assert operation(await balanced()).id == wet.id
    with pytest.raises(BlixardError, match=f"operation {wet.id} .balance_cluster. is under way"):
        await drained(node)
    shown = await drained(node, dry_run=True)
    assert operation(shown).steps
    assert shown.warnings[-1] == f"operation {wet.id} (balance_cluster) has to end first"


async def test_a_node_takes_vms_again_with_the_return_of_its_own(node: InProcessNode) -> None:
    await node.call(f"{NODE}CordonNode", r.CordonNodeRequest(name="n2"))
    request = r.ReturnVmsRequest(name="n2")
    with pytest.raises(BlixardError, match="uncordon it, then its VMs can return"):
        await node.call(f"{NODE}ReturnVms", request)
    reply = await node.call(f"{NODE}ReturnVms", replace(request, uncordon=True))
    assert (reply.changed, reply.operation) == (True, None)
    assert await shown(node, "n2") == (NodeState.ACTIVE, "")
    assert not (await node.call(f"{NODE}ReturnVms", replace(request, uncordon=True))).changed
    await record_drain(node, "n2", "a")
    back = replace(request, which=r.Returning.ALL, uncordon=True)
    one = operation(await node.call(f"{NODE}ReturnVms", back))
    assert [(step.name, step.target) for step in one.steps] == [("a", "n2")]
    assert await shown(node, "n2") == (NodeState.ACTIVE, "")


async def test_who_acts_for_a_tenant_has_no_part_in_it(node: InProcessNode) -> None:
    one = operation(await drained(node))
    team = {"role": Role.OPERATOR, "tenants": ("default",)}
    for key, request in (
        (f"{NODE}DrainNode", r.DrainNodeRequest(name="n1")),
        (f"{NODE}UncordonNode", r.UncordonNodeRequest(name="n1")),
    ):
        with pytest.raises(BlixardError, match=r"node\.write concerns the whole cluster"):
            await node.call(key, request, **team)
    listed = await node.call("OperationService/ListOperations", r.ListOperationsRequest(), **team)
    assert one.id not in {each.id for each in listed.operations}
    with pytest.raises(BlixardError, match=f"there is no operation {one.id}"):
        await node.call(
            "OperationService/CancelOperation", r.CancelOperationRequest(id=one.id), **team
        )


async def test_a_policy_on_a_node_binds_who_would_end_its_drain(node: InProcessNode) -> None:
    one = operation(await drained(node))
    when = 'when { resource.node == "n1" };'
    text = (
        f'forbid (principal, action == Action::"OperationService/CancelOperation", resource) {when}'
    )
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))
    with pytest.raises(BlixardError, match="by policy night"):
        await node.call("OperationService/CancelOperation", r.CancelOperationRequest(id=one.id))
