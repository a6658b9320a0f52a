"""Cordon, drain, return and rebalance calls, and the operations that they start."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import (
    Operation,
    OperationKind,
    OperationState,
    PlannedWay,
    StepState,
    Unmovable,
)
from blixard.model.placement import NodeState
from blixard.model.replicated import commands as c
from blixard.model.requests import policies as g
from blixard.model.vm import DesiredState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.migration.operations import record_drain

NODE = "NodeService/"


@pytest.fixture
async def node(node: InProcessNode) -> InProcessNode:
    """n1 runs a and b and has the stopped VM c. n2 and n3 are equally large and empty."""
    for name in "abc":
        state = DesiredState.STOPPED if name == "c" else DesiredState.STARTED
        await node.apply(name, image="tiny", state=state, memory_mib=512 if name == "b" else 256)
        await node.wait(name, WaitCondition.DEFINED if name == "c" else WaitCondition.RUNNING)
    for number in (2, 3):
        await node.join(number)
        name = f"n{number}"
        await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name=name)), name)
    return node


async def drain(node: InProcessNode, **overrides: object) -> r.PlanReply:
    request = r.DrainNodeRequest(**{"name": "n1"} | overrides)  # type: ignore[arg-type]
    reply: r.PlanReply = await node.call(f"{NODE}DrainNode", request)
    return reply


async def node_status(node: InProcessNode, name: str = "n1") -> tuple[NodeState, str]:
    reply = await node.call(f"{NODE}ListNodes", r.ListNodesRequest())
    found = {item.name: item for item in reply.nodes}[name]
    return found.state, found.reason


def operation(reply: r.PlanReply) -> Operation:
    assert reply.operation is not None
    return reply.operation


async def test_drain_starts_once_with_the_plan_of_its_dry_run(
    node: InProcessNode,
) -> None:
    before = node.digest()
    dry = await drain(node, dry_run=True, reason="new kernel")
    assert (node.digest(), dry.changed, operation(dry).id) == (before, True, "")
    started = await drain(node, reason="new kernel")
    batch = operation(started)
    assert (batch.kind, batch.source, batch.state) == (
        OperationKind.DRAIN_NODE,
        "n1",
        OperationState.PREPARING,
    )
    assert [(step.name, step.way) for step in batch.steps] == [
        ("b", PlannedWay.LIVE),
        ("a", PlannedWay.LIVE),
    ]
    assert batch.steps == operation(dry).steps
    assert {step.target for step in batch.steps} == {"n2", "n3"}, (
        "each VM goes to the emptiest node"
    )
    assert all(step.bytes >= 256 << 20 for step in batch.steps)
    assert started.warnings == ("VM c is stopped and stays on the node",)
    assert await node_status(node) == (NodeState.DRAINING, "new kernel")
    again = await drain(node)
    assert (again.changed, operation(again).id) == (False, batch.id)


async def test_cordon_keeps_its_reason_until_the_node_is_uncordoned(node: InProcessNode) -> None:
    async def cordoned(reason: str = "") -> bool:
        request = r.CordonNodeRequest(name="n2", reason=reason)
        reply: r.NodeReply = await node.call(f"{NODE}CordonNode", request)
        assert reply.node is not None
        assert reply.node.state is NodeState.DRAINED, "n2 runs no guest"
        return reply.changed

    reasons = ("disk", "", "disk", "fans")
    assert [text for text in reasons if await cordoned(text)] == ["disk", "fans"]
    assert await node_status(node, "n2") == (NodeState.DRAINED, "fans")
    for changed in (True, False):
        reply = await node.call(f"{NODE}UncordonNode", r.UncordonNodeRequest(name="n2"))
        assert (reply.changed, reply.node.state) == (changed, NodeState.ACTIVE)
    with pytest.raises(BlixardError, match=r"no node n9 \(nodes: n1, n2, n3\)") as caught:
        await node.call(f"{NODE}CordonNode", r.CordonNodeRequest(name="n9"))
    assert caught.value.code is Code.NOT_FOUND


async def test_draining_an_empty_node_only_cordons_it(node: InProcessNode) -> None:
    first = await drain(node, name="n2", reason="disk")
    assert (first.changed, first.operation) == (True, None)
    assert await node_status(node, "n2") == (NodeState.DRAINED, "disk")
    assert not (await drain(node, name="n2")).changed


async def test_vm_that_cannot_migrate_live_blocks_a_drain_by_default(node: InProcessNode) -> None:
    blockers = {node.vm("b").uuid: "it has a host passthrough device"}
    node.backend.faults.live_migration_blocker = lambda uuid: blockers.get(uuid, "")
    for dry_run in (True, False):
        with pytest.raises(BlixardError, match="VM b cannot be live-migrated: ") as caught:
            await drain(node, dry_run=dry_run)
        assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "unmovable")
        assert "VM a" not in caught.value.message
        assert (node.state.cordons, node.state.operations) == (type(node.state.cordons)(),) * 2
    for unmovable, way, state in (
        (Unmovable.SHUT_DOWN, PlannedWay.SHUT_DOWN, StepState.WAITING),
        (Unmovable.LEAVE, PlannedWay.LEAVE, StepState.DONE),
    ):
        first, second = operation(await drain(node, unmovable=unmovable, dry_run=True)).steps
        assert (first.name, first.way, first.state, first.target) == ("b", way, state, "")
        assert "passthrough" in first.reason
        assert (second.name, second.way) == ("a", PlannedWay.LIVE)


async def test_policies_apply_to_each_vm_of_a_drain(node: InProcessNode) -> None:
    async def forbid(method: str, when: str) -> None:
        text = f'forbid (principal, action == Action::"{method}", resource) when {{ {when} }};'
        await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))

    await forbid("VmService/CreateVm", 'resource.node == "n2"')
    assert {step.target for step in operation(await drain(node, dry_run=True)).steps} == {"n3"}
    await forbid("VmService/MigrateVm", 'resource.name == "a"')
    with pytest.raises(
        BlixardError, match="no migration was started: VM a: a policy forbids the VM on this node"
    ):
        await drain(node)
    await forbid(f"{NODE}DrainNode", 'resource.node == "n1"')
    with pytest.raises(BlixardError, match="by policy night") as caught:
        await drain(node)
    assert caught.value.code is Code.PERMISSION_DENIED
    assert (await drain(node, name="n2")).changed


async def test_rebalance_starts_once_and_blocks_a_drain(node: InProcessNode) -> None:
    async def balance(**overrides: bool) -> r.PlanReply:
        request = r.BalanceClusterRequest(**overrides)  # type: ignore[arg-type]
        reply: r.PlanReply = await node.call("ClusterService/BalanceCluster", request)
        return reply

    await node.apply("d", memory_mib=1024, image="tiny", state=DesiredState.STARTED, on_node="n1")
    await node.apply("d", on_node="*")
    await node.wait("d", WaitCondition.RUNNING)
    dry = operation(await balance(dry_run=True))
    assert dry.steps, "n2 and n3 are empty"
    assert all("n1 goes from" in step.reason and step.bytes for step in dry.steps)
    started = operation(await balance())
    assert [step.name for step in started.steps] == [step.name for step in dry.steps]
    assert operation(await balance()).id == started.id
    with pytest.raises(
        BlixardError, match=f"operation {started.id} .balance_cluster. is in progress"
    ) as caught:
        await drain(node)
    assert caught.value.reason == Reason.OPERATION_IN_PROGRESS
    preview = await drain(node, dry_run=True)
    assert operation(preview).steps
    assert preview.warnings[-1] == f"operation {started.id} (balance_cluster) must finish first"


async def test_returning_vms_to_a_cordoned_node_requires_uncordon(node: InProcessNode) -> None:
    await node.call(f"{NODE}CordonNode", r.CordonNodeRequest(name="n2"))
    request = r.ReturnVmsRequest(name="n2")
    with pytest.raises(BlixardError, match="uncordon the node so that its VMs can return"):
        await node.call(f"{NODE}ReturnVms", request)
    reply = await node.call(f"{NODE}ReturnVms", replace(request, uncordon=True))
    assert (reply.changed, reply.operation) == (True, None)
    assert await node_status(node, "n2") == (NodeState.ACTIVE, "")
    assert not (await node.call(f"{NODE}ReturnVms", replace(request, uncordon=True))).changed
    await record_drain(node, "n2", "a")
    return_all = replace(request, which=r.Returning.ALL, uncordon=True)
    batch = operation(await node.call(f"{NODE}ReturnVms", return_all))
    assert [(step.name, step.target) for step in batch.steps] == [("a", "n2")]
    assert await node_status(node, "n2") == (NodeState.ACTIVE, "")


async def test_tenant_cannot_start_see_or_cancel_a_drain(node: InProcessNode) -> None:
    batch = operation(await drain(node))
    tenant_caller = {"role": Role.OPERATOR, "tenants": ("default",)}
    for key, request in (
        (f"{NODE}DrainNode", r.DrainNodeRequest(name="n1")),
        (f"{NODE}UncordonNode", r.UncordonNodeRequest(name="n1")),
    ):
        with pytest.raises(BlixardError, match=r"node\.write is a cluster-wide permission"):
            await node.call(key, request, **tenant_caller)
    listed = await node.call(
        "OperationService/ListOperations", r.ListOperationsRequest(), **tenant_caller
    )
    assert batch.id not in {item.id for item in listed.operations}
    with pytest.raises(BlixardError, match=f"there is no operation {batch.id}"):
        await node.call(
            "OperationService/CancelOperation",
            r.CancelOperationRequest(id=batch.id),
            **tenant_caller,
        )


async def test_policy_on_a_node_applies_to_cancelling_its_drain(node: InProcessNode) -> None:
    batch = operation(await drain(node))
    when = 'when { resource.node == "n1" };'
    text = (
        f'forbid (principal, action == Action::"OperationService/CancelOperation", resource) {when}'
    )
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))
    with pytest.raises(BlixardError, match="by policy night"):
        await node.call("OperationService/CancelOperation", r.CancelOperationRequest(id=batch.id))
