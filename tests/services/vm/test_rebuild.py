"""Rebuilding a VM from another image, and the return to its former root disk, on one node."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.governing import Amounts
from blixard.model.requests.policies import SetPolicyRequest, SetTenantQuotaRequest
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, WaitCondition
from blixard.state.images.replicas import image_users_on, is_used_on
from tests.services.vm.test_wait import refusal
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition


@pytest.fixture
async def app(node: InProcessNode) -> InProcessNode:
    """A node with the image tiny:2, and a stopped VM from tiny:1 that has a volume."""
    await node.upload(b"2" * 1024, version="2")
    hardware = {"disks": (DiskSpec("data", 1),), "nics": (NicSpec("nat"),), "generation_id": True}
    await node.apply(image="tiny:1", disk_mib=2, cdrom="tiny:2", **hardware)
    await node.wait("web1", W.STOPPED)
    return node


async def rebuild(
    node: InProcessNode,
    image: str = "tiny:2",
    *,
    dry_run: bool = False,
    disk_mib: int = 0,
    **call: Any,
) -> Any:
    return await node.call(
        "VmService/RebuildVm", r.RebuildVmRequest("web1", image, dry_run, disk_mib), **call
    )


async def return_to(node: InProcessNode, old_disk: str) -> None:
    reply = await node.call("VmService/RecoverVm", r.RecoverVmRequest("web1", old_disk=old_disk))
    assert "the volumes keep their current data" in " ".join(reply.recovery.notes)
    await node.wait("web1", W.STOPPED)


def inodes(node: InProcessNode) -> dict[str, int]:
    paths = node.runtime.node_ctx.disk_paths.disks(node.vm("web1"))
    return {name: path.stat().st_ino for name, path in paths.items()}


async def test_a_rebuild_and_each_return_swap_only_the_root_disk(app: InProcessNode) -> None:
    before, first = app.vm("web1"), inodes(app)
    reply = await rebuild(app)
    await app.wait("web1", W.STOPPED)
    rebuilt, second = app.vm("web1"), inodes(app)
    assert (rebuilt.uuid, rebuilt.spec.nics) == (before.uuid, before.spec.nics)
    assert rebuilt.image == "tiny:2" and rebuilt.generation_uuid != before.generation_uuid
    assert second["data"] == first["data"] and second[""] != first[""]
    assert not (await rebuild(app)).changed

    await return_to(app, reply.old_disk)
    assert (app.vm("web1").spec, app.vm("web1").images) == (before.spec, before.images)
    assert inodes(app) == first
    (left,) = (await app.call("NodeService/ListOldDisks", r.ListOldDisksRequest())).old_disks
    assert (left.root_only, left.image) == (True, "tiny:2")
    await return_to(app, left.id)
    assert (app.vm("web1").spec, inodes(app)) == (rebuilt.spec, second)


async def test_a_rebuild_continues_after_a_restart_of_the_daemon(app: InProcessNode) -> None:
    first, outage = inodes(app), BlixardError(Code.UNAVAILABLE, "libvirtd is away")
    app.fail = lambda operation, _: outage if operation == "undefine" else None
    reply = await rebuild(app)
    await app.wait_called("undefine")
    await app.stop()
    app.fail = lambda operation, _: None
    await app.start()
    await app.wait("web1", W.STOPPED)
    await return_to(app, reply.old_disk)
    assert inodes(app) == first


async def test_the_former_root_disk_keeps_its_image(app: InProcessNode) -> None:
    sha256, deletion = app.vm("web1").image_sha256, r.DeleteVmImageRequest("tiny", "1")
    key = (await rebuild(app)).old_disk
    await app.wait("web1", W.STOPPED)
    assert is_used_on(app.state, "n1", sha256) and sha256 in image_users_on(app.state, "n1")
    assert key in (await refusal(app.call("VmImageService/DeleteVmImage", deletion))).message
    await app.call("NodeService/DeleteOldDisk", r.DeleteOldDiskRequest(id=key))
    await app.call("VmImageService/DeleteVmImage", deletion)


async def test_a_rebuild_never_happens_unasked(app: InProcessNode) -> None:
    assert (await refusal(app.apply(image="tiny:2"))).reason == Reason.REBUILD_REQUIRED
    assert not (await app.apply(image="tiny")).changed
    assert "exact version" in (await refusal(rebuild(app, "tiny"))).message


async def test_a_dry_run_finds_the_refusals_while_the_guest_runs(app: InProcessNode) -> None:
    await app.apply(state=DesiredState.STARTED)
    await app.wait("web1", W.RUNNING)
    assert (await rebuild(app, dry_run=True)).changed
    assert (await refusal(rebuild(app))).reason == Reason.VM_NOT_STOPPED
    await app.upload(b"3" * 3 * 2**20, version="3")
    assert "at least 3 MiB" in (await refusal(rebuild(app, "tiny:3", dry_run=True))).message
    assert (await rebuild(app, "tiny:3", dry_run=True, disk_mib=3)).changed
    assert "at least 3 MiB" in (await refusal(rebuild(app, "tiny:3", disk_mib=3))).message
    await app.apply(deletion_protection=True)
    assert (await refusal(rebuild(app, dry_run=True))).reason == Reason.DELETION_PROTECTED


async def test_former_root_disks_count_against_the_quota(app: InProcessNode) -> None:
    quota = SetTenantQuotaRequest(tenant="default", limits=Amounts(disk_mib=6))
    await app.call("QuotaService/SetTenantQuota", quota)
    assert "quota" in (await refusal(rebuild(app, dry_run=True, disk_mib=3))).message
    await rebuild(app)
    await app.wait("web1", W.STOPPED)
    assert "former root disks use 2" in (await refusal(rebuild(app, "tiny:1"))).message


async def test_tenants_and_policies_apply(app: InProcessNode) -> None:
    await app.upload(b"s" * 1024, name="private", tenants=("shop",))
    for tenant in ("default", "shop"):
        assert (await refusal(rebuild(app, "private:1", tenants=(tenant,)))).code is Code.NOT_FOUND
    await app.apply(update_mask=("cdrom",))  # An image in use needs no permission.
    for method in ("VmService/DeleteVm", "VmService/CreateVm", "VmImageService/GetVmImage"):
        text = f'forbid (principal, action == Action::"{method}", resource);'
        await app.call("PolicyService/SetPolicy", SetPolicyRequest(name="p", text=text))
        assert (await refusal(rebuild(app))).reason == Reason.POLICY_FORBIDS
