"""What ExportPlaybook selects for each filter and caller."""

from __future__ import annotations

from typing import Any

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import Code
from blixard.model.governing import Amounts
from blixard.model.network import NetworkSpec
from blixard.model.requests import policies as g
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.vm import DesiredState, NicSpec, WaitCondition
from blixard.services.playbook.document import Play, render
from tests.services.network.test_networks import refused
from tests.support.clusters.in_process_node import InProcessNode

EXPORT = "ClusterService/ExportPlaybook"
EVERYTHING = r.ExportPlaybookRequest()
GROUPS = ["Security group proxy", "Security group app"]
SHOP_VM = ["Network backend", *GROUPS, "Image base:1", "VM web"]


@pytest.fixture
async def site(node: InProcessNode) -> InProcessNode:
    await node.upload(b"\1" * 4096, name="base", tenant="shared")
    network = NetworkSpec(name="backend", subnet="10.20.0.0/24")
    await node.call("NetworkService/SetNetwork", r.SetNetworkRequest(spec=network))
    for name, source in (("app", "proxy"), ("proxy", "app")):
        spec = SecurityGroupSpec(name=name, ingress=(SecurityRule(group=source),))
        request = r.SetSecurityGroupRequest(spec=spec, tenant="shop")
        await node.call("SecurityGroupService/SetSecurityGroup", request)
    await node.apply(
        "web",
        image="base:1",
        tenant="shop",
        labels={"role": "web"},
        nics=(NicSpec(network="backend"),),
        security_groups=("app",),
    )
    await node.apply("other", image="tiny:1")
    quota = g.SetTenantQuotaRequest(tenant="shop", limits=Amounts(vms=5))
    await node.call("QuotaService/SetTenantQuota", quota)
    return node


async def forbid(node: InProcessNode, method: str) -> None:
    text = f'forbid (principal, action == Action::"{method}", resource);'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="hidden", text=text))


def tasks(reply: r.ExportPlaybookReply) -> dict[str, Any]:
    """Return the module options of each task, by the task's name."""
    (play,) = yaml.safe_load(reply.playbook)
    return {task["name"]: list(task.values())[1] for task in play["tasks"]}


async def test_a_filter_selects_resources_with_their_dependencies(site: InProcessNode) -> None:
    for request, expected in (
        (r.ExportPlaybookRequest(vms=("web",)), SHOP_VM),
        (r.ExportPlaybookRequest(labels={"role": "web"}), SHOP_VM),
        (r.ExportPlaybookRequest(tenant="shop"), [*SHOP_VM, "Quota of shop"]),
        (r.ExportPlaybookRequest(vms=("other",)), ["Image tiny:1", "VM other"]),
    ):
        reply = await site.call(EXPORT, request)
        assert (list(tasks(reply)), reply.warnings) == (expected, ())


async def test_defaults_are_omitted(site: InProcessNode) -> None:
    exported = tasks(await site.call(EXPORT, EVERYTHING))
    assert list(exported["VM other"]) == ["name", "state", "image", "nics"]
    assert list(exported["Network backend"]) == ["name", "subnet"]


async def test_a_tenant_gets_only_the_resources_that_it_manages(site: InProcessNode) -> None:
    reply = await site.call(EXPORT, EVERYTHING, tenants=("shop",))
    assert list(tasks(reply)) == [*GROUPS, "VM web"]
    assert reply.warnings == (
        "these networks must already exist: backend",
        "these images must already exist: base:1",
    )
    for field, value in (("vms", ("other",)), ("tenant", "default"), ("labels", {"a": "b"})):
        request = r.ExportPlaybookRequest(**{field: value})  # type: ignore[arg-type]
        await refused(site.call(EXPORT, request, tenants=("shop",)), Code.NOT_FOUND, field)


async def test_the_export_reveals_only_what_the_caller_may_list(site: InProcessNode) -> None:
    await forbid(site, "NetworkService/ListNetworks")
    assert "Policy hidden" in tasks(await site.call(EXPORT, EVERYTHING))
    reply = await site.call(EXPORT, EVERYTHING, role=Role.VIEWER)
    assert {"Network backend", "Policy hidden", "VM web"} & set(tasks(reply)) == {"VM web"}
    assert reply.warnings == tuple(
        f"the playbook has no {kind}, because you may not read them"
        for kind in ("networks", "policies")
    )
    await forbid(site, "VmService/ListVms")
    await refused(site.call(EXPORT, EVERYTHING, role=Role.VIEWER), Code.PERMISSION_DENIED, "")


async def test_the_task_of_a_paused_vm_does_not_resume_it(node: InProcessNode) -> None:
    await node.apply(image="tiny:1", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    await node.apply(state=DesiredState.PAUSED)
    reply = await node.call(EXPORT, EVERYTHING)
    assert "state" not in tasks(reply)["VM web1"]
    assert reply.warnings == ("VM web1 is paused, so its task sets no power state",)


async def test_another_tenants_image_is_exported_with_its_tenant(node: InProcessNode) -> None:
    await node.apply("guest", image="default/tiny:1", tenant="lab")
    reply = await node.call(EXPORT, EVERYTHING)
    assert "image: default/tiny:1" in reply.playbook.replace('"', "").replace("'", "")


async def test_images_with_similar_names_get_different_variables(node: InProcessNode) -> None:
    for name in ("a-b", "a.b"):
        await node.upload(b"\1" * 4096, name=name)
    exported = tasks(await node.call(EXPORT, EVERYTHING))
    assert exported["Image a-b:1"]["path"] != exported["Image a.b:1"]["path"]


@given(st.text() | st.text("a \n\t#:{%'\"-|\x85\xa0\u2028"))
def test_any_text_is_read_back_unchanged(text: str) -> None:
    playbook = render(Play("Test", [{"name": "Task", "text": text}]))
    assert yaml.load(playbook, yaml.BaseLoader)[0]["tasks"][0]["text"] == text
