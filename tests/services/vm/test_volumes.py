"""Volumes and CD-ROM images on an in-process node, from the call to the guest."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from blixard.hypervisor.contract.backend import Domain
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.vm import DesiredState, DiskSpec, VmState, WaitCondition
from blixard.model.volume import Volume, VolumeState
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
MIB = 2**20
STARTED, STOPPED = DesiredState.STARTED, DesiredState.STOPPED
DATA = DiskSpec(volume="data", size_mib=8)


async def volume(node: InProcessNode, name: str = "data", wait_seconds: float = 10) -> Volume:
    request = r.GetVolumeRequest(name=name, wait_seconds=wait_seconds)
    reply: r.VolumeReply = await node.call("VolumeService/GetVolume", request)
    assert reply.volume is not None
    return reply.volume


async def create(node: InProcessNode, name: str = "data", size_mib: int = 8) -> Volume:
    request = r.CreateVolumeRequest(name=name, size_mib=size_mib)
    reply = await node.call("VolumeService/CreateVolume", request)
    assert reply.volume.name == name
    return await volume(node, name)


async def delete(node: InProcessNode, name: str = "data") -> None:
    await node.call("VolumeService/DeleteVolume", r.DeleteVolumeRequest(name=name))


async def resize(node: InProcessNode, size_mib: int, name: str = "data") -> None:
    request = r.ResizeVolumeRequest(name=name, size_mib=size_mib)
    await node.call("VolumeService/ResizeVolume", request)


async def apply_volume(node: InProcessNode, **overrides: Any) -> r.ApplyVolumeReply:
    request = r.ApplyVolumeRequest(name="data", **overrides)
    reply: r.ApplyVolumeReply = await node.call("VolumeService/ApplyVolume", request)
    return reply


async def refused(code: Code, field: str, call: Any) -> str:
    with pytest.raises(BlixardError) as caught:
        await call
    assert (caught.value.code, caught.value.field) == (code, field), caught.value
    return caught.value.message


def files(node: InProcessNode) -> list[Path]:
    return sorted(path for path in (node.root / "volumes").iterdir() if path.suffix != ".age")


def guest(node: InProcessNode, name: str = "web1") -> Domain:
    """Return the domain definition that the guest is running with."""
    booted = node.backend._records[node.vm(name).uuid].booted
    assert booted is not None
    return booted


def disks_of(node: InProcessNode, name: str = "web1") -> list[str]:
    return [disk.name for disk in guest(node, name).disks]


async def updated(node: InProcessNode, name: str = "web1") -> None:
    """Wait until the guest has the newest configuration of its VM."""
    vm = node.vm(name)
    while guest(node, name).revision != node.vm(name).config_revision:
        await node.wait_called("observe", node.calls["observe"] + 1)
    await node.until(lambda: not isinstance(node.state.vms[vm.uuid].detaching, tuple))


async def running(node: InProcessNode, name: str = "web1", **overrides: Any) -> None:
    await node.apply(name, image="tiny", state=STARTED, **overrides)
    await node.wait(name, W.RUNNING)


async def test_volume_is_created_grown_and_deleted(node: InProcessNode) -> None:
    created = await create(node)
    assert (created.state, created.size_mib, created.seen_mib) == (VolumeState.READY, 8, 8)
    assert (created.node, created.attached_to, created.message) == ("n1", "", "")
    assert [path.name for path in files(node)] == [f"{created.uuid}.qcow2"]
    await refused(Code.ALREADY_EXISTS, "name", create(node))
    await resize(node, 16)
    assert (await volume(node)).seen_mib == 16
    await refused(Code.FAILED_PRECONDITION, "size_mib", resize(node, 15))
    assert not (await apply_volume(node, size_mib=16)).changed
    await delete(node)
    await refused(Code.NOT_FOUND, "name", volume(node))
    assert files(node) == []
    again = await create(node)
    assert again.uuid != created.uuid, "a deleted volume's file is not reused"


async def test_applying_a_volume_matches_its_dry_run(node: InProcessNode) -> None:
    await refused(Code.INVALID_ARGUMENT, "size_mib", apply_volume(node))
    for wanted, actions in (
        ({"size_mib": 8}, ("create",)),
        ({"size_mib": 9}, ("grow",)),
        ({}, ()),
        ({"absent": True}, ("delete",)),
    ):
        digest = node.digest()
        dry = await apply_volume(node, **wanted, dry_run=True)
        assert node.digest() == digest
        applied = await apply_volume(node, **wanted)
        assert (dry.changed, dry.before, dry.after) == (
            applied.changed,
            applied.before,
            applied.after,
        )
        assert dry.actions == applied.actions == actions
        assert applied.changed == bool(actions)
        if "absent" not in wanted:
            await volume(node)
    await node.until(lambda: "data" not in node.state.volumes)
    assert not (await apply_volume(node, absent=True)).changed


async def test_volumes_are_listed_by_node_and_vm(node: InProcessNode) -> None:
    await create(node, "b")
    await create(node, "a")
    await running(node, disks=(DiskSpec(volume="b"),))

    async def listed(**overrides: str) -> list[str]:
        request = r.ListVolumesRequest(**overrides)
        reply = await node.call("VolumeService/ListVolumes", request)
        return [f"{found.name}:{found.attached_to}" for found in reply.volumes]

    assert await listed() == ["a:", "b:web1"]
    assert await listed(vm="web1") == ["b:web1"]
    assert await listed(node="n1") == ["a:", "b:web1"]
    assert await listed(node="n2") == []


async def test_vm_is_created_with_new_and_existing_volumes(node: InProcessNode) -> None:
    await create(node, "old", 4)
    wanted = (DATA, DiskSpec(volume="old", read_only=True))
    dry = await node.apply(image="tiny", state=STARTED, disks=wanted, dry_run=True)
    assert list(node.state.volumes) == ["old"]
    await running(node, disks=wanted)
    assert yaml.safe_load(dry.after)["disks"] == [
        {"volume": "data", "size_mib": 8, "read_only": False},
        {"volume": "old", "size_mib": 4, "read_only": True},
    ]
    assert disks_of(node) == ["data", "old"]
    assert [disk.read_only for disk in guest(node).disks] == [False, True]
    assert (await volume(node)).attached_to == (await volume(node, "old")).attached_to == "web1"
    assert not (await node.apply(disks=wanted)).changed
    assert node.vm("web1").report.message == ""


async def test_volumes_are_attached_grown_and_detached_live(node: InProcessNode) -> None:
    await running(node)
    attached = await node.apply(disks=(DATA,))
    assert attached.actions == ("update disks", "create volume data, empty, with 8 MiB")
    assert not attached.reboot_required
    await updated(node)
    assert disks_of(node) == ["data"]
    before = node.vm("web1").config_revision
    await node.apply(disks=(DiskSpec(volume="data", size_mib=16),))
    assert (await volume(node)).seen_mib == 16
    assert node.vm("web1").config_revision == before, "a size is not in the definition"
    await resize(node, 24)
    assert node.vm("web1").spec.disks[0].size_mib == 24
    assert not (await node.apply(disks=(DiskSpec(volume="data"),))).changed
    detached = await node.apply(disks=(), update_mask=("disks",))
    assert detached.changed
    await updated(node)
    assert disks_of(node) == []
    kept = await volume(node)
    assert (kept.attached_to, kept.seen_mib) == ("", 24)
    assert not node.vm("web1").reboot_required


async def test_stopped_vm_starts_with_its_new_volume(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.apply(disks=(DATA,))
    await running(node)
    assert disks_of(node) == ["data"]


async def test_invalid_attachment_is_refused(node: InProcessNode) -> None:
    await running(node, disks=(DATA,))
    await node.apply("web2", image="tiny")
    field = "spec.disks[0]"

    def attach(name: str, **overrides: Any) -> Any:
        return node.apply("web2", disks=(DiskSpec(volume=name, **overrides),))

    message = await refused(Code.FAILED_PRECONDITION, f"{field}.volume", attach("data"))
    assert "web1" in message
    message = await refused(Code.NOT_FOUND, f"{field}.volume", attach("none"))
    assert "size_mib" in message
    await create(node, "big", 9)
    await refused(Code.FAILED_PRECONDITION, f"{field}.size_mib", attach("big", size_mib=8))
    await refused(Code.INVALID_ARGUMENT, f"{field}.volume", attach("A"))
    alike = tuple(DiskSpec(volume=f"{'a' * 20}{n}", size_mib=1) for n in range(2))
    message = await refused(
        Code.INVALID_ARGUMENT, "spec.disks[1].volume", node.apply("web2", disks=alike)
    )
    assert "a" * 20 in message
    assert node.vm("web2").spec.disks == ()


async def test_volume_in_use_is_not_deleted(node: InProcessNode) -> None:
    await running(node, disks=(DATA,))
    assert "web1" in await refused(Code.FAILED_PRECONDITION, "name", delete(node))
    with pytest.raises(BlixardError, match="web1"):
        await apply_volume(node, absent=True, dry_run=True)
    assert (await volume(node)).state is VolumeState.READY


async def test_deleting_a_vm_keeps_its_volumes(node: InProcessNode) -> None:
    await running(node, disks=(DATA,))
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", W.ABSENT) if node.state.vm("web1") else None
    kept = await volume(node)
    assert (kept.attached_to, kept.state) == ("", VolumeState.READY)
    await running(node, "web2", disks=(DiskSpec(volume="data"),))
    assert disks_of(node, "web2") == ["data"]


async def test_volume_stays_reserved_until_the_guest_releases_it(node: InProcessNode) -> None:
    await running(node, disks=(DATA,))
    node.backend.faults.keeps_disks = lambda uuid: True
    await node.apply(disks=(), update_mask=("disks",))
    await node.until(lambda: "has not released" in node.vm("web1").report.message)
    assert node.vm("web1").state is VmState.RUNNING
    assert (await volume(node)).attached_to == "web1"
    assert "has not released" in await refused(Code.FAILED_PRECONDITION, "name", delete(node))
    await node.apply("web2", image="tiny")
    attach = node.apply("web2", disks=(DiskSpec(volume="data"),))
    await refused(Code.FAILED_PRECONDITION, "spec.disks[0].volume", attach)
    times = node.calls["update"]
    await node.wait_called("update", times + 2)
    node.backend.faults.keeps_disks = lambda uuid: False
    await updated(node)
    await node.until(lambda: node.vm("web1").report.message == "")
    await node.apply("web2", disks=(DiskSpec(volume="data"),))
    assert (await volume(node)).attached_to == "web2"


async def test_unreleased_volume_is_free_once_its_guest_stops(node: InProcessNode) -> None:
    await running(node, disks=(DATA,))
    node.backend.faults.keeps_disks = lambda uuid: True
    await node.apply(disks=(), update_mask=("disks",))
    await node.until(lambda: "has not released" in node.vm("web1").report.message)
    await node.apply(state=STOPPED, force=True)
    await node.until(lambda: not isinstance(node.vm("web1").detaching, tuple))
    await delete(node)
    await refused(Code.NOT_FOUND, "name", volume(node))


async def test_read_only_changes_at_the_next_start(node: InProcessNode) -> None:
    await running(node, disks=(DATA,))
    reply = await node.apply(disks=(DiskSpec(volume="data", read_only=True),))
    assert reply.reboot_required
    await node.until(lambda: node.vm("web1").reboot_required)
    await node.apply(state=DesiredState.RESTARTED, force=True)
    await node.until(lambda: not node.vm("web1").reboot_required)
    await node.wait("web1", W.RUNNING)
    assert guest(node).disks[0].read_only


async def test_creation_without_disk_space_is_reported_and_retried(node: InProcessNode) -> None:
    node.fail = lambda op, _: (
        BlixardError(Code.RESOURCE_EXHAUSTED, "no space") if op == "create_volume" else None
    )
    await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name="data", size_mib=8))
    failed = await volume(node)
    assert (failed.state, failed.seen_mib) == (VolumeState.FAILED, 0)
    assert "no space" in failed.message
    await node.apply(image="tiny", state=STARTED, disks=(DiskSpec(volume="data"),))
    await node.until(lambda: node.vm("web1").state is VmState.FAILED)
    assert "volume data: no space" in node.vm("web1").report.message
    node.fail = lambda op, _: None
    await node.until(lambda: node.state.volumes["data"].state is VolumeState.READY)
    assert (await volume(node)).message == ""
    await running(node)
    assert disks_of(node) == ["data"]


async def test_growth_without_disk_space_leaves_the_volume_unchanged(node: InProcessNode) -> None:
    await running(node, disks=(DATA,))
    node.fail = lambda op, _: (
        BlixardError(Code.RESOURCE_EXHAUSTED, "no space") if op == "grow_volume" else None
    )
    await resize(node, 16)
    failed = await volume(node)
    assert (failed.state, failed.size_mib, failed.seen_mib) == (VolumeState.FAILED, 16, 8)
    assert "no space" in failed.message
    assert node.vm("web1").state is VmState.RUNNING
    node.fail = lambda op, _: None
    await node.until(lambda: node.state.volumes["data"].report.size_mib == 16)


@pytest.mark.parametrize("damage", ["missing", "overwritten"])
async def test_externally_lost_volume_is_never_recreated(node: InProcessNode, damage: str) -> None:
    await running(node, disks=(DATA,))
    await node.apply(state=STOPPED, force=True)
    await node.wait("web1", W.STOPPED)
    (file,) = files(node)
    content = file.read_bytes()
    if damage == "missing":
        file.unlink()
    else:
        file.write_bytes(b"\0" * 100)
    await node.apply(state=STARTED)
    await node.until(lambda: node.vm("web1").state is VmState.FAILED)
    assert str(file) in node.vm("web1").report.message
    await node.stop()
    await node.start()
    await node.until(lambda: node.state.volumes["data"].state is VolumeState.FAILED)
    assert str(file) in (await volume(node)).message
    assert files(node) == ([] if damage == "missing" else [file])
    file.write_bytes(content)  # from a backup
    await node.until(lambda: node.state.volumes["data"].state is VolumeState.READY)
    await running(node)


async def test_guest_keeps_running_if_a_volume_to_attach_is_lost(node: InProcessNode) -> None:
    await running(node)
    await create(node)
    (file,) = files(node)
    file.unlink()
    await node.apply(disks=(DiskSpec(volume="data"),))
    await node.until(
        lambda: (
            node.vm("web1").state is VmState.RUNNING and str(file) in node.vm("web1").report.message
        )
    )
    assert disks_of(node) == []
    await node.apply(disks=(), update_mask=("disks",))
    await node.until(lambda: node.vm("web1").report.message == "")


async def test_failed_live_attachment_is_reported(node: InProcessNode) -> None:
    await running(node)
    node.fail = lambda op, _: (
        BlixardError(Code.FAILED_PRECONDITION, "no port left") if op == "update" else None
    )
    await node.apply(disks=(DATA,))
    await node.until(
        lambda: (
            node.vm("web1").state is VmState.RUNNING
            and node.vm("web1").report.message == "no port left"
        )
    )
    node.fail = lambda op, _: None
    await node.apply(state=DesiredState.RESTARTED, force=True)
    await node.until(lambda: node.vm("web1").settled)
    await node.wait("web1", W.RUNNING)
    assert disks_of(node) == ["data"]


async def test_restarted_node_completes_pending_volume_changes(node: InProcessNode) -> None:
    await create(node, "gone")
    await create(node, "grows")
    await node.stop()
    await node.start(serve=False)
    node.node.not_ready_reason = ""
    await delete(node, "gone")
    await resize(node, 16, "grows")
    await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name="data", size_mib=8))
    assert (await volume(node, wait_seconds=0)).state is VolumeState.CREATING
    waiting = volume(node, wait_seconds=0.05)
    assert "still creating" in await refused(Code.DEADLINE_EXCEEDED, "", waiting)
    await node.stop()
    await node.start()
    assert (await volume(node)).state is VolumeState.READY
    assert (await volume(node, "grows")).seen_mib == 16
    await node.until(lambda: "gone" not in node.state.volumes)
    assert len(files(node)) == 2


async def test_disc_is_inserted_changed_and_ejected(node: InProcessNode) -> None:
    await node.upload(b"first disc" * 100, name="disc", version="1")
    await node.upload(b"second disc" * 100, name="disc", version="2")
    await running(node, cdrom="disc:1")
    assert node.vm("web1").spec.cdrom == "disc:1"

    def path() -> bytes:
        cdrom = guest(node).cdrom
        return b"" if cdrom is None else Path(cdrom.path).read_bytes()

    assert path() == b"first disc" * 100
    assert not (await node.apply(cdrom="disc")).changed, "the name matches the inserted disc"
    reply = await node.apply(cdrom="disc:2")
    assert (reply.actions, reply.reboot_required) == (("update cdrom",), False)
    await updated(node)
    assert path() == b"second disc" * 100
    await node.apply(description="else")
    assert node.vm("web1").cdrom_sha256 == node.state.images["disc:2"].sha256
    await node.apply(cdrom="", update_mask=("cdrom",))
    await updated(node)
    assert path() == b""


async def test_image_in_a_drive_is_in_use(node: InProcessNode) -> None:
    await node.upload(b"a disc" * 100, name="disc")
    await running(node, cdrom="disc")
    request = r.DeleteVmImageRequest(name="disc", version="1")
    message = await refused(
        Code.FAILED_PRECONDITION, "name", node.call("VmImageService/DeleteVmImage", request)
    )
    assert "web1" in message
    await node.apply(cdrom="", update_mask=("cdrom",))
    await node.call("VmImageService/DeleteVmImage", request)


async def test_cdrom_must_be_an_existing_raw_image(node: InProcessNode) -> None:
    record = node.state.images["tiny:1"]
    qcow2 = type(record)(
        **{f: getattr(record, f) for f in record.__struct_fields__ if f not in {"name", "format"}},
        name="cow",
        format=ImageFormat.QCOW2,
    )
    from blixard.model.replicated import commands as c

    await node.node.propose(c.PutImage(image=qcow2))
    message = await refused(
        Code.FAILED_PRECONDITION, "spec.cdrom", node.apply(image="tiny", cdrom="cow")
    )
    assert "raw" in message
    await refused(Code.NOT_FOUND, "spec.cdrom", node.apply(image="tiny", cdrom="none"))


async def test_state_snapshot_keeps_volumes_and_discs(node: InProcessNode) -> None:
    await node.upload(b"a disc" * 100, name="disc")
    await running(node, disks=(DATA,), cdrom="disc")
    await volume(node)
    before = node.digest()
    await node.node.consensus.snapshot()
    await node.stop()
    await node.start(serve=False)
    assert node.digest() == before
    assert node.state.volumes["data"].report.size_mib == 8
    assert node.vm("web1").spec.disks == (DATA,)
