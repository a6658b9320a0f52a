"""Interactions between volumes, snapshots, clones, exports and renames of one VM."""

from __future__ import annotations

from collections.abc import Awaitable

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, DiskSpec, VmSpec, VmState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.waiting import until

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
    """The node with the stopped VM web1 and its volume `data`."""
    await node.apply(image="tiny", disks=(DATA,))
    await node.wait("web1", WaitCondition.DEFINED)
    return node


@pytest.mark.parametrize("disks", [(), (MORE,), (DiskSpec("data", 4, True),)])
async def test_volume_in_a_snapshot_cannot_be_detached(
    web1: InProcessNode, disks: tuple[DiskSpec, ...]
) -> None:
    await snapshot(web1)
    change = web1.apply(disks=disks, update_mask=("disks",))
    error = await refusal(change)
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "spec.disks")
    assert "the snapshots s1" in error.message
    assert web1.state.volumes.get("more") is None, "no volume was created"


async def test_later_volume_is_attached_again_after_a_revert(web1: InProcessNode) -> None:
    async def has_both_volumes() -> bool:
        observed = await web1.backend.observe(web1.vm("web1").uuid)
        return observed is not None and set(observed.volumes) == {"data", "more"}

    await web1.apply(state=DesiredState.STARTED)
    await snapshot(web1)
    reply = await web1.apply(disks=(DATA, MORE), update_mask=("disks",))
    assert reply.vm is not None
    assert reply.vm.snapshots[0].later_volumes == ("more",)
    # The revert may overtake the creation of the volume's file.
    request = r.RevertVmSnapshotRequest(name="web1", snapshot="s1")
    await web1.call("VmService/RevertVmSnapshot", request)
    await web1.until(lambda: web1.vm("web1").settled)
    assert web1.vm("web1").kept_snapshots[0].code is None
    await until(has_both_volumes, "the guest has both volumes")


async def test_volume_in_a_snapshot_still_grows(web1: InProcessNode) -> None:
    await snapshot(web1)
    await web1.apply(disks=(DiskSpec("data", 8),), update_mask=("disks",))
    assert web1.state.volumes["data"].size_mib == 8


@pytest.mark.parametrize("is_running", [True, False])
async def test_volume_grows_back_to_its_size_after_a_revert(
    web1: InProcessNode, is_running: bool
) -> None:
    if is_running:
        await web1.apply(state=DesiredState.STARTED)
        await web1.wait("web1", WaitCondition.RUNNING)
    await snapshot(web1)
    await web1.apply(disks=(DiskSpec("data", 8),), update_mask=("disks",))
    await web1.until(lambda: web1.state.volumes["data"].report.size_mib == 8)
    (file,) = (web1.root / "volumes").glob("*.qcow2")
    request = r.RevertVmSnapshotRequest(name="web1", snapshot="s1")
    await web1.call("VmService/RevertVmSnapshot", request)
    await web1.until(lambda: web1.vm("web1").settled)
    assert web1.calls["snapshot_revert"] == 1
    assert await web1.backend.volume_bytes(str(file)) == 8 * 2**20


async def test_volumes_can_change_after_the_snapshots_are_deleted(web1: InProcessNode) -> None:
    await snapshot(web1)
    request = r.DeleteVmSnapshotRequest(name="web1", snapshot="s1")
    await web1.call("VmService/DeleteVmSnapshot", request)
    await web1.until(lambda: not web1.vm("web1").kept_snapshots)
    await web1.apply(disks=(), update_mask=("disks",))
    assert web1.vm("web1").spec.disks == ()


async def test_export_of_a_vm_with_volumes_is_refused(web1: InProcessNode) -> None:
    error = await refusal(export(web1))
    assert error.code is Code.FAILED_PRECONDITION
    assert "volumes data" in error.message


async def test_clone_gets_a_newly_declared_volume(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    spec = VmSpec(name="web2", disks=(DATA,))
    await node.call("VmService/CloneVm", r.CloneVmRequest(name="web1", spec=spec))
    await node.wait("web2", WaitCondition.DEFINED)
    attached_to = node.state.vm_by_volume("data")
    assert attached_to is not None and attached_to.name == "web2"


async def test_clone_gets_the_disc_of_its_source(node: InProcessNode) -> None:
    await node.upload(b"disc" * 1024, name="installer")
    await node.apply(image="tiny", cdrom="installer")
    await node.wait("web1", WaitCondition.DEFINED)
    await node.upload(b"disc" * 1024, name="another-name")
    await clone(node)
    assert node.vm("web2").cdrom_sha256 == node.vm("web1").cdrom_sha256


async def export(node: InProcessNode) -> None:
    async for _ in node.stream("VmService/ExportVm", r.ExportVmRequest(name="web1")):
        pass


async def test_clone_does_not_copy_the_snapshots_of_its_source(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    await snapshot(node)
    await clone(node)
    await node.wait("web2", WaitCondition.DEFINED)
    assert (node.calls["clone_disks"], node.calls["copy_disk"]) == (1, 0)
    await export(node)


async def test_retried_clone_fails_while_its_source_has_new_snapshots(node: InProcessNode) -> None:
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


async def test_vm_with_snapshots_is_renamed_and_starts(node: InProcessNode) -> None:
    """libvirt cannot rename a domain with snapshots, so the domain is renamed later."""
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    await snapshot(node)
    await node.call("VmService/RenameVm", r.RenameVmRequest(name="web1", new_name="shop"))
    await node.apply("shop", state=DesiredState.STARTED)
    await node.wait("shop", WaitCondition.RUNNING)
    record = node.vm("shop")
    assert record.report.state is VmState.RUNNING
    observed = await node.backend.observe(record.uuid)
    assert observed is not None and observed.name == "web1"

    await node.apply("shop", state=DesiredState.STOPPED, force=True)
    await node.wait("shop", WaitCondition.STOPPED)
    request = r.DeleteVmSnapshotRequest(name="shop", snapshot="s1")
    await node.call("VmService/DeleteVmSnapshot", request)
    await node.wait_called("rename")
    await node.until(lambda: not node.vm("shop").kept_snapshots)
    await node.apply("shop", state=DesiredState.STARTED)
    await node.wait("shop", WaitCondition.RUNNING)
    observed = await node.backend.observe(record.uuid)
    assert observed is not None and observed.name == "shop"
