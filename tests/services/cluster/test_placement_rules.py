"""How full nodes may be: who sets it, and what a call hears that takes too much."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import NodeLoad, PlacementRules, Strategy
from blixard.model.vm import DesiredState, Power, VmSpec, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode


async def rules(node: InProcessNode, **given: Any) -> r.PlacementRulesReply:
    request = r.SetPlacementRulesRequest(
        rules=replace(PlacementRules(), **given), update_mask=tuple(given)
    )
    reply: r.PlacementRulesReply = await node.call("ClusterService/SetPlacementRules", request)
    return reply


async def started(node: InProcessNode, name: str, **more: Any) -> r.ApplyVmReply:
    spec = VmSpec(name=name, image="tiny", **more)
    request = r.ApplyVmRequest(spec=spec, state=DesiredState.STARTED)
    reply: r.ApplyVmReply = await node.call("VmService/ApplyVm", request)
    return reply


async def test_who_sets_a_limit_enforces_it(node: InProcessNode) -> None:
    await node.propose(c.SetPlacementRules(rules=PlacementRules(enforced=False)))
    spread = await rules(node, strategy=Strategy.SPREAD)
    assert (spread.changed, spread.rules.enforced) == (True, False)
    strict = await rules(node, memory_per_mille=900)
    assert (strict.changed, strict.rules.enforced) == (True, True)
    assert strict.rules.strategy is Strategy.SPREAD
    assert not (await rules(node, memory_per_mille=900)).changed
    lenient = await rules(node, memory_per_mille=900, enforced=False)
    assert (lenient.changed, lenient.rules.enforced) == (True, False)
    with pytest.raises(BlixardError) as caught:
        await rules(node, cpus_per_mille=0)
    assert caught.value.field == "rules.cpus_per_mille"


async def test_an_operator_of_vms_does_not_set_them(node: InProcessNode) -> None:
    request = r.SetPlacementRulesRequest(update_mask=("strategy",))
    with pytest.raises(BlixardError) as caught:
        await node.call("ClusterService/SetPlacementRules", request, role=Role.OPERATOR)
    assert caught.value.code is Code.PERMISSION_DENIED


async def test_what_does_not_fit_is_refused_or_warned_of(node: InProcessNode) -> None:
    await started(node, "a", memory_mib=1024)
    await node.wait("a", WaitCondition.RUNNING)
    (shown,) = (await node.call("NodeService/ListNodes", r.ListNodesRequest())).nodes
    assert shown.load.memory_mib == 1024 + 96 + 2
    assert shown.load.most_memory_mib == shown.memory_mib - 512
    full = await rules(node, memory_per_mille=100)
    (said,) = full.warnings
    assert said.endswith("those that are on run on, and no more can start there")
    with pytest.raises(BlixardError) as caught:
        await started(node, "b", memory_mib=1024)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert "1122 are taken, VM b needs 1122" in caught.value.message

    await rules(node, enforced=False)
    dry = r.ApplyVmRequest(
        spec=VmSpec(name="b", image="tiny"), state=DesiredState.STARTED, dry_run=True
    )
    (warned,) = (await node.call("VmService/ApplyVm", dry)).warnings
    assert "1122 are taken, VM b needs" in warned
    made = await started(node, "b")
    assert made.warnings == (warned,)
    again = await started(node, "b")
    assert (again.changed, again.warnings) == (False, ())


async def test_who_acts_for_one_tenant_does_not_hear_what_others_have(node: InProcessNode) -> None:
    await started(node, "a", memory_mib=1024)
    await node.upload(b"own" * 400, name="own", tenant="acme")
    spec = VmSpec(name="b", image="own", memory_mib=512)
    request = r.CreateVmRequest(spec=spec, power=Power.RUNNING)
    await rules(node, memory_per_mille=100)
    for enforced in (True, False):
        await rules(node, enforced=enforced)
        try:
            said = (await node.call("VmService/CreateVm", request, tenants=("acme",))).warnings[0]
        except BlixardError as error:
            assert error.code is Code.RESOURCE_EXHAUSTED
            assert enforced
            said = error.message
        assert said == ("node n1 gives its guests 768 MiB: too much is taken, VM b needs 609")
    (shown,) = (
        await node.call("NodeService/ListNodes", r.ListNodesRequest(), tenants=("acme",))
    ).nodes
    assert shown.load == NodeLoad()
