"""ListVmEvents: a VM's history for every caller that sees the VM."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.vm import DesiredState, VmSpec, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode
from tests.system.permissions.test_actions import set_policy


async def history(
    node: InProcessNode, name: str, tenants: tuple[str, ...] = (), **fields: Any
) -> tuple[AuditEvent, ...]:
    request = r.ListVmEventsRequest(name=name, **fields)
    reply: r.ListVmEventsReply = await node.call(
        "VmService/ListVmEvents", request, role=Role.VIEWER, tenants=tenants
    )
    return reply.events


async def test_history_follows_renames_and_omits_other_vms_with_the_same_name(
    node: InProcessNode,
) -> None:
    await node.apply("web", image="tiny")
    await node.apply("old", image="tiny")
    await node.apply("web", state=DesiredState.ABSENT)
    await node.wait("web", WaitCondition.ABSENT)
    await node.apply("old", new_name="web")
    await node.apply("old", image="tiny")
    await node.apply("web", description="shop")
    found = await history(node, "web")
    assert [(event.resource, event.fields) for event in found] == [
        ("vm/web", ("description",)),
        ("vm/old", ("name=web",)),
        ("vm/old", ("created",)),
    ]
    assert {(event.principal, event.hash, event.request_id) for event in found} == {
        ("token:the-admin (admin)", "", "")
    }
    assert [event.fields for event in await history(node, "old")] == [("created",)]
    assert await history(node, "web", limit=1, before_index=found[0].index) == found[1:2]


async def test_history_of_a_clone_begins_with_its_creation(node: InProcessNode) -> None:
    await node.apply("web", image="tiny")
    await node.wait("web", WaitCondition.DEFINED)
    await node.call("VmService/CloneVm", r.CloneVmRequest(name="web", spec=VmSpec(name="copy")))
    assert [event.method for event in await history(node, "copy")] == ["VmService/CloneVm"]


async def test_history_is_limited_to_what_the_caller_sees(node: InProcessNode) -> None:
    await node.apply("web", image="tiny")
    with pytest.raises(BlixardError, match="there is no VM web"):
        await history(node, "web", ("acme",))
    await node.apply("web", new_tenant="acme")
    (transfer,) = await history(node, "web", ("acme",))
    assert "tenant=acme" in transfer.fields
    await set_policy(
        node, 'forbid (principal, action == Action::"VmService/GetVmStatus", resource);'
    )
    with pytest.raises(BlixardError, match="by policy night"):
        await history(node, "web")
