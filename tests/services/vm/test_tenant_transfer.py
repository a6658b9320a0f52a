"""A VM that moves to another tenant: what goes along, who may, what it takes of the quota."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import governing_requests as g
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts
from blixard.model.vm import DesiredState, DiskSpec, VmSpec, WaitCondition
from blixard.state import codec
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.migration.operations import begin_migration

LAB: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("lab",)}
ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}
BOTH: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme", "lab")}
DATA = DiskSpec(volume="data", size_mib=3)


@pytest.fixture
async def node(node: InProcessNode) -> InProcessNode:
    """`web1` and its volume are lab's, and made of an image that lab alone has."""
    await node.upload(b"labs" * 400, name="own", **LAB)
    await node.apply(image="own", disks=(DATA,), **LAB)
    await node.wait("web1", WaitCondition.DEFINED)
    return node


async def move(node: InProcessNode, tenant: str = "acme", **more: Any) -> r.VmReply:
    outer = {key: more.pop(key) for key in ("role", "tenants") if key in more}
    request = r.UpdateVmRequest(spec=VmSpec(name="web1", **more), new_tenant=tenant)
    reply: r.VmReply = await node.call("VmService/UpdateVm", request, **outer)
    return reply


async def refused(what: Any) -> tuple[Code, str]:
    with pytest.raises(BlixardError) as caught:
        await what
    return caught.value.code, caught.value.field


def owners(node: InProcessNode) -> tuple[str, str, str]:
    state = node.state
    return node.vm("web1").owner, state.volumes["data"].owner, state.images["own:1"].owner


async def test_it_goes_with_its_volumes_and_the_image_that_nobody_else_needs(
    node: InProcessNode,
) -> None:
    await node.apply(state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    boot = node.vm("web1").report.boot_revision
    moved = await move(node, vcpus=2)
    assert moved.vm is not None
    assert (moved.vm.tenant, moved.vm.spec.vcpus, moved.warnings[1:]) == ("acme", 2, ())
    assert owners(node) == ("acme",) * 3
    assert node.vm("web1").report.boot_revision == boot, "its guest notices nothing"
    assert (await refused(node.call("VmService/GetVmStatus", status(), **LAB)))[0] is Code.NOT_FOUND
    assert (await node.call("VmService/GetVmStatus", status(), **ACME)).vm is not None
    await move(node, "default")
    assert node.vm("web1").tenant is UNSET, "states without tenants keep their bytes"
    assert codec.digest(codec.decode(codec.encode(node.state))) == node.digest()


def status() -> r.GetVmStatusRequest:
    return r.GetVmStatusRequest(name="web1")


async def test_an_image_that_others_need_stays_and_that_is_said(node: InProcessNode) -> None:
    await node.apply("web2", image="own", **LAB)
    moved = await move(node, **BOTH)
    assert "image own:1 stays with tenant lab" in moved.warnings[0]
    assert owners(node) == ("acme", "acme", "lab")


async def test_it_is_declared_rehearsed_and_done_once(node: InProcessNode) -> None:
    would = await node.apply(new_tenant="acme", dry_run=True)
    assert would.actions == ("move to tenant acme with volume data, image own:1",)
    assert ("tenant: lab" in would.before, "tenant: acme" in would.after) == (True, True)
    assert owners(node) == ("lab",) * 3
    done = await node.apply(new_tenant="acme", tenant="lab")
    assert (done.changed, done.actions) == (True, would.actions)
    again = await node.apply(new_tenant="acme", tenant="lab")
    assert (again.changed, again.actions) == (False, ())
    found = await refused(node.apply("gone", image="tiny", new_tenant="acme"))
    assert found == (Code.NOT_FOUND, "new_tenant")


async def test_a_name_that_two_teams_want_moves_nothing(node: InProcessNode) -> None:
    """Else the playbook of one would take the other's VM."""
    found = await refused(node.apply(image="own:1", tenant="acme"))
    assert found == (Code.FAILED_PRECONDITION, "tenant")
    gone = node.apply(tenant="acme", state=DesiredState.ABSENT)
    assert await refused(gone) == (Code.FAILED_PRECONDITION, "tenant")
    assert owners(node) == ("lab",) * 3


async def test_it_takes_the_right_to_act_for_both(node: InProcessNode) -> None:
    before = node.state.vms
    assert (await refused(move(node, **LAB)))[0] is Code.PERMISSION_DENIED
    assert (await refused(move(node, **ACME)))[0] is Code.NOT_FOUND
    assert (await refused(node.apply(new_tenant="acme", **LAB)))[0] is Code.PERMISSION_DENIED
    assert (await refused(move(node, "shared")))[0] is Code.INVALID_ARGUMENT
    assert node.state.vms == before
    assert (await move(node, **BOTH)).vm is not None


@pytest.mark.parametrize(
    ("method", "tenant", "kind"),
    [
        ("VmService/UpdateVm", "lab", "vm web1"),
        ("VmService/UpdateVm", "acme", "vm web1"),
        ("VmService/DeleteVm", "lab", "vm web1"),
        ("VmService/CreateVm", "acme", "vm web1"),
        ("VolumeService/DeleteVolume", "lab", "volume data"),
        ("VolumeService/CreateVolume", "acme", "volume data"),
        ("VmImageService/DeleteVmImage", "lab", "image own:1"),
        ("VmImageService/UploadVmImage", "acme", "image own:1"),
    ],
)
async def test_policies_bind_on_both_sides(
    node: InProcessNode, method: str, tenant: str, kind: str
) -> None:
    text = (
        f'forbid (principal, action == Action::"{method}", resource)\n'
        f'when {{ resource.tenant == "{tenant}" }};'
    )
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="wall", text=text))
    for attempt in (move(node), node.apply(new_tenant="acme", dry_run=True)):
        with pytest.raises(BlixardError, match=f"on {kind} by policy wall"):
            await attempt
    assert owners(node) == ("lab",) * 3


async def test_a_new_name_is_judged_as_the_new_tenants(node: InProcessNode) -> None:
    text = (
        'forbid (principal, action == Action::"VmService/CreateVm", resource == Vm::"prod")\n'
        'when { resource.tenant == "acme" };'
    )
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="wall", text=text))
    with pytest.raises(BlixardError, match="on vm prod by policy wall"):
        await node.apply(new_tenant="acme", new_name="prod")
    await node.apply(new_tenant="acme", new_name="shop")
    assert (node.vm("shop").owner, node.state.vm("web1")) == ("acme", None)


async def test_who_may_only_change_vms_does_not_give_them_away(node: InProcessNode) -> None:
    """Such a permit is older than moving is."""

    async def permit(*methods: str) -> None:
        text = "\n".join(f'permit (principal, action == Action::"{m}", resource);' for m in methods)
        await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="pager", text=text))

    update = "VmService/UpdateVm"
    await permit(update)
    assert (await refused(move(node, role=Role.VIEWER)))[0] is Code.PERMISSION_DENIED
    await permit(update, "VmService/DeleteVm", "VmService/CreateVm")
    await move(node, role=Role.VIEWER)
    assert owners(node) == ("acme",) * 3


@pytest.mark.parametrize(
    ("limits", "said"),
    [
        ({"vms": 1}, "quota vms of tenant acme is 1: 1 used, 1 more asked"),
        ({"vcpus": 2}, "quota vcpus of tenant acme is 2: 1 used, 2 more asked"),
        ({"memory_mib": 1500}, "memory_mib of tenant acme is 1500: 1024 used, 1024 more"),
        ({"disk_mib": 4}, "disk_mib of tenant acme is 4: 1 used, 4 more asked"),
        ({"images": 1}, "quota images of tenant acme is 1: 1 used, 1 more asked"),
    ],
)
async def test_the_new_tenants_quota_counts_all_of_it(
    node: InProcessNode, limits: dict[str, int], said: str
) -> None:
    await node.upload(b"acmes" * 400, name="other", **ACME)
    await node.apply("there", image="other", **ACME)
    quota = g.SetTenantQuotaRequest(tenant="acme", limits=Amounts(**limits))
    await node.call("QuotaService/SetTenantQuota", quota)
    with pytest.raises(BlixardError, match=said) as caught:
        await move(node, vcpus=2)
    assert (caught.value.code, caught.value.field) == (Code.RESOURCE_EXHAUSTED, "new_tenant")
    assert owners(node) == ("lab",) * 3


async def test_a_volume_that_is_taken_out_does_not_slip_along(node: InProcessNode) -> None:
    request = r.UpdateVmRequest(spec=VmSpec(name="web1"), update_mask=("disks",), new_tenant="acme")
    found = await refused(node.call("VmService/UpdateVm", request))
    assert found == (Code.FAILED_PRECONDITION, "new_tenant")
    await node.apply(update_mask=("disks",))
    await node.until(lambda: node.vm("web1").detaching is UNSET)
    await move(node)
    assert owners(node) == ("acme", "lab", "acme")


async def test_a_new_volume_is_the_new_tenants(node: InProcessNode) -> None:
    await move(node, disks=(DATA, DiskSpec(volume="more", size_mib=1)))
    assert {one.owner for one in node.state.volumes.values()} == {"acme"}


async def test_a_vm_on_its_way_to_another_node_changes_hands_later(node: InProcessNode) -> None:
    await node.join(5)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n5")), "n5")
    await begin_migration(node, "web1", "away")
    for attempt in (move(node), node.apply(new_tenant="acme", dry_run=True)):
        with pytest.raises(BlixardError, match="on its way from n1") as caught:
            await attempt
        assert caught.value.code is Code.FAILED_PRECONDITION
