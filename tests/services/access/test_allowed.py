"""WhoAmI and ListAllowedActions report the decisions of the pipeline."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from tests.services.audit.test_audit import events
from tests.support.clusters.in_process_node import InProcessNode
from tests.system.permissions.test_actions import set_policy

POLICIES = """
forbid (principal, action == Action::"VmService/DeleteVm", resource)
when { resource.labels.contains("protected=true") };
forbid (principal, action == Action::"VmService/GetVmStatus", resource == Vm::"hidden");
permit (principal, action == Action::"VmService/RestartVm", resource == Vm::"web");
permit (principal, action == Action::"NodeService/CordonNode", resource);
"""


async def whoami(node: InProcessNode, **caller: Any) -> r.WhoAmIReply:
    reply: r.WhoAmIReply = await node.call("TokenService/WhoAmI", r.WhoAmIRequest(), **caller)
    return reply


async def actions(node: InProcessNode, name: str, **caller: Any) -> r.ListAllowedActionsReply:
    request = r.ListAllowedActionsRequest(name=name)
    reply: r.ListAllowedActionsReply = await node.call(
        "VmService/ListAllowedActions", request, **caller
    )
    return reply


async def test_whoami_reflects_role_tenants_and_policies(node: InProcessNode) -> None:
    viewer = await whoami(node, role=Role.VIEWER)
    assert (viewer.name, viewer.role, viewer.node) == ("the-viewer", Role.VIEWER, "n1")
    assert viewer.permissions == ("metrics", "read")
    tenant = await whoami(node, tenants=("acme",))
    assert "VmService/CreateVm" in set(tenant.allowed) - set(viewer.allowed)
    assert "NodeService/DrainNode" in set((await whoami(node)).allowed) - set(tenant.allowed)
    assert "node.write" not in tenant.permissions
    await set_policy(node, POLICIES)
    permitted = set((await whoami(node, role=Role.VIEWER)).allowed) - set(viewer.allowed)
    assert permitted == {"NodeService/CordonNode"}
    assert await events(node, result="refused") == []


async def test_allowed_actions_are_decided_for_the_vm(node: InProcessNode) -> None:
    await node.apply("web", image="tiny", labels={"protected": "true"})
    await node.apply("other", image="tiny")
    await set_policy(node, POLICIES)
    assert "by policy night" in (await actions(node, "web")).denied["VmService/DeleteVm"]
    assert "VmService/DeleteVm" in (await actions(node, "other")).allowed
    web, other = [await actions(node, name, role=Role.VIEWER) for name in ("web", "other")]
    # ApplyVm is allowed as far as it only restarts the VM.
    assert set(web.allowed) - set(other.allowed) == {"VmService/RestartVm", "VmService/ApplyVm"}
    assert "lacks the permission console.write" in web.denied["VmService/OpenVmConsole"]


async def test_a_vm_that_the_caller_may_not_see_has_no_actions(node: InProcessNode) -> None:
    await node.apply("hidden", image="tiny")
    await set_policy(node, POLICIES)
    with pytest.raises(BlixardError, match="by policy night"):
        await actions(node, "hidden")
    await node.apply("theirs", image="tiny")
    with pytest.raises(BlixardError) as caught:
        await actions(node, "theirs", tenants=("acme",))
    assert caught.value.code is Code.NOT_FOUND
