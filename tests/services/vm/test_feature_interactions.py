"""Where features meet: volumes, snapshots, clones, exports and names of one VM."""

from __future__ import annotations

from collections.abc import Awaitable

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, DiskSpec, VmSpec, VmState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

DATA = DiskSpec(volume="data", size_mib=4)
MORE = DiskSpec(volume="more", size_mib=4)


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def snapshot(node: InProcessNode, name: str = "s1") -> None:
    request = r.CreateVmSnapshotRequest(name="web1", snapshot=name)
    await node.call("VmService/CreateVmSnapshot", request)
    wait = r.WaitVmSnapshotRequest(name="web1", snapshot=name, timeout_seconds=60)
    await node.call("VmService/WaitVmSnapshot", wait)


async def clone(node: InProcessNode) -> r.VmReply:
    request = r.CloneVmRequest(name="web1", spec=VmSpec(name="web2"))
    reply: r.VmReply = await node.call("VmService/CloneVm", request)
    return reply


@pytest.fixture
async def web1(node: InProcessNode) -> InProcessNode:
    """The node with the VM web1, off, and its volume data."""
    await node.apply(image="tiny", disks=(DATA,))
    await node.wait("web1", WaitCondition.DEFINED)
    return node


@pytest.mark.parametrize("disks", [(), (DATA, MORE), (MORE,), (DiskSpec("data", 4, True),)])
async def test_volumes_stay_where_snapshots_hold_them(
    web1: InProcessNode, disks: tuple[DiskSpec, ...]
) -> None:
    await snapshot(web1)
    change = web1.apply(disks=disks, update_mask=("disks",))
    error = await refusal(change)
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "spec.disks")
    assert "the snapshots s1" in error.message
    assert web1.state.volumes.get("more") is None, "nothing was made for it"


async def test_a_volume_in_a_snapshot_still_grows(web1: InProcessNode) -> None:
    await snapshot(web1)
    await web1.apply(disks=(DiskSpec("data", 8),), update_mask=("disks",))
    assert web1.state.volumes["data"].size_mib == 8


@pytest.mark.parametrize("on", [True, False])
async def test_a_volume_that_grew_since_grows_again(web1: InProcessNode, on: bool) -> None:
    if on:
        await web1.apply(state=DesiredState.STARTED)
        await web1.wait("web1", WaitCondition.RUNNING)
    await snapshot(web1)
    await web1.apply(disks=(DiskSpec("data", 8),), update_mask=("disks",))
    await web1.until(lambda: web1.state.volumes["data"].report.size_mib == 8)
    (file,) = (web1.root / "volumes").iterdir()
    request = r.RevertVmSnapshotRequest(name="web1", snapshot="s1")
    await web1.call("VmService/RevertVmSnapshot", request)
    await web1.until(lambda: web1.vm("web1").settled)
    assert web1.calls["snapshot_revert"] == 1
    assert await web1.backend.volume_bytes(str(file)) == 8 * 2**20


async def test_without_its_snapshots_the_volumes_change(web1: InProcessNode) -> None:
    await snapshot(web1)
    request = r.DeleteVmSnapshotRequest(name="web1", snapshot="s1")
    await web1.call("VmService/DeleteVmSnapshot", request)
    await web1.until(lambda: not web1.vm("web1").kept_snapshots)
    await web1.apply(disks=(), update_mask=("disks",))
    assert web1.vm("web1").spec.disks == ()


async def test_no_export_leaves_volumes_out_unsaid(web1: InProcessNode) -> None:
    error = await refusal(export(web1))
    assert error.code is Code.FAILED_PRECONDITION
    assert "volumes data" in error.message


async def test_a_clone_gets_a_volume_that_is_made_for_it(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    spec = VmSpec(name="web2", disks=(DATA,))
    await node.call("VmService/CloneVm", r.CloneVmRequest(name="web1", spec=spec))
    await node.wait("web2", WaitCondition.DEFINED)
    holder = node.state.vm_by_volume("data")
    assert holder is not None and holder.name == "web2"


async def test_a_clone_gets_the_disc_of_its_source(node: InProcessNode) -> None:
    await node.upload(b"disc" * 1024, name="installer")
    await node.apply(image="tiny", cdrom="installer")
    await node.wait("web1", WaitCondition.DEFINED)
    await node.upload(b"disc" * 1024, name="another-name")
    await clone(node)
    assert node.vm("web2").cdrom_sha256 == node.vm("web1").cdrom_sha256


async def export(node: InProcessNode) -> None:
    async for _ in node.stream("VmService/ExportVm", r.ExportVmRequest(name="web1")):
        pass


async def test_no_clone_carries_snapshots_along_unseen(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    await snapshot(node)
    await clone(node)
    await node.wait("web2", WaitCondition.DEFINED)
    assert (node.calls["clone_disks"], node.calls["copy_disk"]) == (1, 0)
    await export(node)


async def test_nor_does_one_that_is_tried_again(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")
    node.fail = lambda operation, _: full if operation == "copy_disk" else None
    await clone(node)
    await node.until(lambda: node.vm("web2").state is VmState.FAILED)
    node.fail = lambda operation, _: None
    await snapshot(node)
    await node.apply("web2", description="try again")
    await node.until(lambda: "the snapshots s1" in node.vm("web2").report.message)
    assert node.vm("web2").state is VmState.FAILED
    request = r.DeleteVmSnapshotRequest(name="web1", snapshot="s1")
    await node.call("VmService/DeleteVmSnapshot", request)
    await node.until(lambda: not node.vm("web1").kept_snapshots)
    await node.apply("web2", description="and again")
    await node.until(lambda: node.vm("web2").state is VmState.STOPPED)


async def test_a_vm_with_snapshots_is_renamed_and_starts(node: InProcessNode) -> None:
    """libvirt renames no domain with snapshots: its own name follows when they are gone."""
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    await snapshot(node)
    await node.call("VmService/RenameVm", r.RenameVmRequest(name="web1", new_name="shop"))
    await node.apply("shop", state=DesiredState.STARTED)
    await node.wait("shop", WaitCondition.RUNNING)
    record = node.vm("shop")
    assert record.report.state is VmState.RUNNING
    seen = await node.backend.observe(record.uuid)
    assert seen is not None and seen.name == "web1"

    await node.apply("shop", state=DesiredState.STOPPED, force=True)
    await node.wait("shop", WaitCondition.STOPPED)
    request = r.DeleteVmSnapshotRequest(name="shop", snapshot="s1")
    await node.call("VmService/DeleteVmSnapshot", request)
    await node.wait_called("rename")
    await node.until(lambda: not node.vm("shop").kept_snapshots)
    await node.apply("shop", state=DesiredState.STARTED)
    await node.wait("shop", WaitCondition.RUNNING)
    seen = await node.backend.observe(record.uuid)
    assert seen is not None and seen.name == "shop"
