"""Transferring a VM to another tenant: its resources, authorization, and quotas."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts
from blixard.model.replicated import commands as c
from blixard.model.requests import policies as g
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
    """The tenant lab owns `web1`, its volume and its image."""
    await node.upload(b"labs" * 400, name="own", **LAB)
    await node.apply(image="own", disks=(DATA,), **LAB)
    await node.wait("web1", WaitCondition.DEFINED)
    return node


async def transfer(node: InProcessNode, tenant: str = "acme", **overrides: Any) -> r.VmReply:
    call_options = {key: overrides.pop(key) for key in ("role", "tenants") if key in overrides}
    request = r.UpdateVmRequest(spec=VmSpec(name="web1", **overrides), new_tenant=tenant)
    reply: r.VmReply = await node.call("VmService/UpdateVm", request, **call_options)
    return reply


async def refused(call: Any) -> tuple[Code, str]:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value.code, caught.value.field


def owners(node: InProcessNode) -> tuple[str, str, str]:
    state = node.state
    return node.vm("web1").owner, state.volumes["data"].owner, state.images["own:1"].owner


async def test_transfer_includes_volumes_and_an_image_that_no_other_vm_uses(
    node: InProcessNode,
) -> None:
    await node.apply(state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    boot = node.vm("web1").report.boot_revision
    reply = await transfer(node, vcpus=2)
    assert reply.vm is not None
    assert (reply.vm.tenant, reply.vm.spec.vcpus, reply.warnings[1:]) == ("acme", 2, ())
    assert owners(node) == ("acme",) * 3
    assert node.vm("web1").report.boot_revision == boot, "the guest is not restarted"
    assert (await refused(node.call("VmService/GetVmStatus", status(), **LAB)))[0] is Code.NOT_FOUND
    assert (await node.call("VmService/GetVmStatus", status(), **ACME)).vm is not None
    await transfer(node, "default")
    assert node.vm("web1").tenant is UNSET, "the default tenant is not encoded"
    assert codec.digest(codec.decode(codec.encode(node.state))) == node.digest()


def status() -> r.GetVmStatusRequest:
    return r.GetVmStatusRequest(name="web1")


async def test_image_used_by_other_vms_stays_with_a_warning(node: InProcessNode) -> None:
    await node.apply("web2", image="own", **LAB)
    reply = await transfer(node, **BOTH)
    assert "image own:1 stays with tenant lab" in reply.warnings[0]
    assert owners(node) == ("acme", "acme", "lab")


async def test_apply_transfers_once_as_its_dry_run_predicts(node: InProcessNode) -> None:
    dry = await node.apply(new_tenant="acme", dry_run=True)
    assert dry.actions == ("move to tenant acme with volume data, image own:1",)
    assert ("tenant: lab" in dry.before, "tenant: acme" in dry.after) == (True, True)
    assert owners(node) == ("lab",) * 3
    done = await node.apply(new_tenant="acme", tenant="lab")
    assert (done.changed, done.actions) == (True, dry.actions)
    again = await node.apply(new_tenant="acme", tenant="lab")
    assert (again.changed, again.actions) == (False, ())
    refusal = await refused(node.apply("gone", image="tiny", new_tenant="acme"))
    assert refusal == (Code.NOT_FOUND, "new_tenant")


async def test_apply_with_a_different_tenant_does_not_transfer_the_vm(node: InProcessNode) -> None:
    """Otherwise one team's playbook could take another team's VM of the same name."""
    refusal = await refused(node.apply(image="own:1", tenant="acme"))
    assert refusal == (Code.FAILED_PRECONDITION, "tenant")
    gone = node.apply(tenant="acme", state=DesiredState.ABSENT)
    assert await refused(gone) == (Code.FAILED_PRECONDITION, "tenant")
    assert owners(node) == ("lab",) * 3


async def test_transfer_requires_access_to_both_tenants(node: InProcessNode) -> None:
    before = node.state.vms
    assert (await refused(transfer(node, **LAB)))[0] is Code.PERMISSION_DENIED
    assert (await refused(transfer(node, **ACME)))[0] is Code.NOT_FOUND
    assert (await refused(node.apply(new_tenant="acme", **LAB)))[0] is Code.PERMISSION_DENIED
    assert (await refused(transfer(node, "shared")))[0] is Code.INVALID_ARGUMENT
    assert node.state.vms == before
    assert (await transfer(node, **BOTH)).vm is not None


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
async def test_policies_of_both_tenants_apply(
    node: InProcessNode, method: str, tenant: str, kind: str
) -> None:
    text = (
        f'forbid (principal, action == Action::"{method}", resource)\n'
        f'when {{ resource.tenant == "{tenant}" }};'
    )
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="wall", text=text))
    for attempt in (transfer(node), node.apply(new_tenant="acme", dry_run=True)):
        with pytest.raises(BlixardError, match=f"on {kind} by policy wall"):
            await attempt
    assert owners(node) == ("lab",) * 3


async def test_new_name_is_authorized_in_the_new_tenant(node: InProcessNode) -> None:
    text = (
        'forbid (principal, action == Action::"VmService/CreateVm", resource == Vm::"prod")\n'
        'when { resource.tenant == "acme" };'
    )
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="wall", text=text))
    with pytest.raises(BlixardError, match="on vm prod by policy wall"):
        await node.apply(new_tenant="acme", new_name="prod")
    await node.apply(new_tenant="acme", new_name="shop")
    assert (node.vm("shop").owner, node.state.vm("web1")) == ("acme", None)


async def test_permission_to_update_vms_does_not_allow_a_transfer(node: InProcessNode) -> None:
    """Policies that permit UpdateVm may have been written before transfers existed."""

    async def permit(*methods: str) -> None:
        text = "\n".join(f'permit (principal, action == Action::"{m}", resource);' for m in methods)
        await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="pager", text=text))

    update = "VmService/UpdateVm"
    await permit(update)
    assert (await refused(transfer(node, role=Role.VIEWER)))[0] is Code.PERMISSION_DENIED
    await permit(update, "VmService/DeleteVm", "VmService/CreateVm")
    await transfer(node, role=Role.VIEWER)
    assert owners(node) == ("acme",) * 3


@pytest.mark.parametrize(
    ("limits", "expected_text"),
    [
        ({"vms": 1}, "quota vms of tenant acme is 1: 1 used, 1 more requested"),
        ({"vcpus": 2}, "quota vcpus of tenant acme is 2: 1 used, 2 more requested"),
        ({"memory_mib": 1500}, "memory_mib of tenant acme is 1500: 1024 used, 1024 more"),
        ({"disk_mib": 4}, "disk_mib of tenant acme is 4: 1 used, 4 more requested"),
        ({"images": 1}, "quota images of tenant acme is 1: 1 used, 1 more requested"),
    ],
)
async def test_quota_of_the_new_tenant_counts_all_transferred_resources(
    node: InProcessNode, limits: dict[str, int], expected_text: str
) -> None:
    await node.upload(b"acmes" * 400, name="other", **ACME)
    await node.apply("there", image="other", **ACME)
    quota = g.SetTenantQuotaRequest(tenant="acme", limits=Amounts(**limits))
    await node.call("QuotaService/SetTenantQuota", quota)
    with pytest.raises(BlixardError, match=expected_text) as caught:
        await transfer(node, vcpus=2)
    assert (caught.value.code, caught.value.field) == (Code.RESOURCE_EXHAUSTED, "new_tenant")
    assert owners(node) == ("lab",) * 3


async def test_detached_volume_is_not_transferred(node: InProcessNode) -> None:
    request = r.UpdateVmRequest(spec=VmSpec(name="web1"), update_mask=("disks",), new_tenant="acme")
    refusal = await refused(node.call("VmService/UpdateVm", request))
    assert refusal == (Code.FAILED_PRECONDITION, "new_tenant")
    await node.apply(update_mask=("disks",))
    await node.until(lambda: node.vm("web1").detaching is UNSET)
    await transfer(node)
    assert owners(node) == ("acme", "lab", "acme")


async def test_new_volume_belongs_to_the_new_tenant(node: InProcessNode) -> None:
    await transfer(node, disks=(DATA, DiskSpec(volume="more", size_mib=1)))
    assert {volume.owner for volume in node.state.volumes.values()} == {"acme"}


async def test_transfer_is_refused_during_a_migration(node: InProcessNode) -> None:
    await node.join(5)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n5")), "n5")
    await begin_migration(node, "web1", "away")
    for attempt in (transfer(node), node.apply(new_tenant="acme", dry_run=True)):
        with pytest.raises(BlixardError, match="being migrated from n1") as caught:
            await attempt
        assert caught.value.code is Code.FAILED_PRECONDITION
