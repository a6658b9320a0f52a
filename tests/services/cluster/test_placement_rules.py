"""Placement rules: who may set them, and the errors and warnings for exceeding capacity."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.placement import NodeLoad, PlacementRules, Strategy
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, Power, VmSpec, WaitCondition
from blixard.services.cluster.placement_rules import _overcommit_warnings
from tests.services.problems.world import World
from tests.support.clusters.in_process_node import InProcessNode


async def set_rules(node: InProcessNode, **given: Any) -> r.PlacementRulesReply:
    request = r.SetPlacementRulesRequest(
        rules=replace(PlacementRules(), **given), update_mask=tuple(given)
    )
    reply: r.PlacementRulesReply = await node.call("ClusterService/SetPlacementRules", request)
    return reply


async def started(node: InProcessNode, name: str, **overrides: Any) -> r.ApplyVmReply:
    spec = VmSpec(name=name, image="tiny", **overrides)
    request = r.ApplyVmRequest(spec=spec, state=DesiredState.STARTED)
    reply: r.ApplyVmReply = await node.call("VmService/ApplyVm", request)
    return reply


async def test_setting_a_limit_turns_enforcement_on(node: InProcessNode) -> None:
    await node.propose(c.SetPlacementRules(rules=PlacementRules(enforced=False)))
    spread = await set_rules(node, strategy=Strategy.SPREAD)
    assert (spread.changed, spread.rules.enforced) == (True, False)
    strict = await set_rules(node, memory_per_mille=900)
    assert (strict.changed, strict.rules.enforced) == (True, True)
    assert strict.rules.strategy is Strategy.SPREAD
    assert not (await set_rules(node, memory_per_mille=900)).changed
    lenient = await set_rules(node, memory_per_mille=900, enforced=False)
    assert (lenient.changed, lenient.rules.enforced) == (True, False)
    with pytest.raises(BlixardError) as caught:
        await set_rules(node, cpus_per_mille=0)
    assert caught.value.field == "rules.cpus_per_mille"


def test_a_reservation_on_the_home_node_is_not_reported_as_use() -> None:
    world = World()
    world.change_vm(home="n3")
    rules = PlacementRules(memory_per_mille=1)
    used, reserved = _overcommit_warnings(replace(world.state, placement_rules=rules), rules)
    assert used.startswith("guests use 224 MiB of memory on node n1")
    assert reserved.startswith("VMs that are due to return reserve 224 MiB of memory on node n3")


async def test_operator_cannot_set_placement_rules(node: InProcessNode) -> None:
    request = r.SetPlacementRulesRequest(update_mask=("strategy",))
    with pytest.raises(BlixardError) as caught:
        await node.call("ClusterService/SetPlacementRules", request, role=Role.OPERATOR)
    assert caught.value.code is Code.PERMISSION_DENIED


async def test_exceeding_capacity_is_refused_or_gives_a_warning(node: InProcessNode) -> None:
    await started(node, "a", memory_mib=1024)
    await node.wait("a", WaitCondition.RUNNING)
    (shown,) = (await node.call("NodeService/ListNodes", r.ListNodesRequest())).nodes
    assert shown.load.memory_mib == 1024 + 96 + 2
    assert shown.load.most_memory_mib == shown.memory_mib - 512
    full = await set_rules(node, memory_per_mille=100)
    (message,) = full.warnings
    assert message.endswith("running guests keep running, and no more VMs can start on the node")
    with pytest.raises(BlixardError) as caught:
        await started(node, "b", memory_mib=1024)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert caught.value.reason == Reason.NODE_FULL
    assert "1122 are in use, VM b needs 1122" in caught.value.message

    await set_rules(node, enforced=False)
    dry = r.ApplyVmRequest(
        spec=VmSpec(name="b", image="tiny"), state=DesiredState.STARTED, dry_run=True
    )
    (warning,) = (await node.call("VmService/ApplyVm", dry)).warnings
    assert "1122 are in use, VM b needs" in warning
    created = await started(node, "b")
    assert created.warnings == (warning,)
    again = await started(node, "b")
    assert (again.changed, again.warnings) == (False, ())


async def test_tenant_does_not_see_the_usage_of_other_tenants(node: InProcessNode) -> None:
    await started(node, "a", memory_mib=1024)
    await node.upload(b"own" * 400, name="own", tenant="acme")
    spec = VmSpec(name="b", image="own", memory_mib=512)
    request = r.CreateVmRequest(spec=spec, power=Power.RUNNING)
    await set_rules(node, memory_per_mille=100)
    for enforced in (True, False):
        await set_rules(node, enforced=enforced)
        try:
            message = (await node.call("VmService/CreateVm", request, tenants=("acme",))).warnings[
                0
            ]
        except BlixardError as error:
            assert error.code is Code.RESOURCE_EXHAUSTED
            assert enforced
            message = error.message
        assert message == ("node n1 has a capacity of 768 MiB: too much is in use, VM b needs 609")
    (shown,) = (
        await node.call("NodeService/ListNodes", r.ListNodesRequest(), tenants=("acme",))
    ).nodes
    assert shown.load == NodeLoad()
