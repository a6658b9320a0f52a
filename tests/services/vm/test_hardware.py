"""A VM's virtual hardware on an in-process node."""

from __future__ import annotations

import subprocess
from collections.abc import Awaitable

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.hardware import DiskBus, GuestClock, GuestOs, NicModel, Video
from blixard.model.vm import DesiredState, DiskSpec, Firmware, Graphics, VmSpec, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
CREATE = "VmService/CreateVm"


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def test_windows_11_sets_hardware_defaults_that_can_be_overridden(
    node: InProcessNode,
) -> None:
    empty = node.root / "empty.qcow2"  # an installation target, as in the docs
    subprocess.run(("qemu-img", "create", "-q", "-f", "qcow2", empty, "1G"), check=True)
    await node.upload(empty.read_bytes(), name="empty")
    requested = VmSpec(name="web1", image="empty", os=GuestOs.WINDOWS_11, memory_mib=64)
    await node.call(CREATE, r.CreateVmRequest(spec=requested))
    await node.wait("web1", W.DEFINED)
    assert node.vm("web1").spec.graphics is Graphics.VNC
    domain = node.backend._records[node.vm("web1").uuid].domain
    assert (domain.firmware, domain.secure_boot, domain.tpm) == (Firmware.UEFI, True, True)
    assert (domain.disk_bus, domain.nics[0].model) == (DiskBus.SATA, NicModel.E1000E)
    assert (domain.clock, domain.hyperv, domain.memory_mib) == (GuestClock.LOCAL, True, 64)

    given = ("disk_bus", "tpm", "firmware")
    await node.call(CREATE, r.CreateVmRequest(spec=replace(requested, name="web2"), given=given))
    spec = node.vm("web2").spec
    assert (spec.disk_bus, spec.tpm, spec.secure_boot) == (DiskBus.VIRTIO, False, False)
    assert spec.hyperv
    reply = await node.apply("web2", os=GuestOs.LINUX)
    assert "os: linux\n" in reply.after and "hyperv: true\n" in reply.after
    assert node.vm("web2").spec == replace(spec, os=GuestOs.LINUX), "a later os sets no defaults"


async def test_incompatible_hardware_is_refused(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=DesiredState.STARTED, disk_bus=DiskBus.SATA)
    await node.wait("web1", W.RUNNING)
    assert (await refusal(node.apply(secure_boot=True))).field == "spec.secure_boot"
    disk = DiskSpec("data", 1)
    error = await refusal(node.apply(disks=(replace(disk, read_only=True),)))
    assert error.field == "spec.disks[0].read_only"
    assert "stop web1 first" in (await refusal(node.apply(disks=(disk,)))).message
    await node.apply(disks=(disk,), state=DesiredState.RESTARTED)
    await node.apply("signed", image="tiny", secure_boot=True)
    assert node.vm("signed").spec.firmware is Firmware.UEFI


async def test_changes_that_would_lose_tpm_keys_are_refused(node: InProcessNode) -> None:
    await node.apply(image="tiny", tpm=True)
    await node.wait("web1", W.DEFINED)
    before = node.digest()
    clone = r.CloneVmRequest(name="web1", spec=VmSpec(name="web2"))
    snapshot = r.CreateVmSnapshotRequest(name="web1", snapshot="one")
    off = r.UpdateVmRequest(spec=VmSpec(name="web1"), update_mask=("tpm",))
    for method, request in (("CloneVm", clone), ("UpdateVm", off)):
        error = await refusal(node.call(f"VmService/{method}", request))
        assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "spec.tpm")
    assert node.digest() == before
    await node.call("VmService/CloneVm", replace(clone, update_mask=("tpm",)))
    await node.wait("web2", W.DEFINED)
    await node.call("VmService/CreateVmSnapshot", replace(snapshot, name="web2"))
    assert "snapshots" in (await refusal(node.apply("web2", tpm=True))).message


async def test_drivers_image_cannot_be_deleted_while_a_snapshot_uses_it(
    node: InProcessNode,
) -> None:
    disc = (await node.upload(b"drivers" * 512, name="virtio-win")).image
    assert disc is not None
    await node.apply(image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", W.RUNNING)
    assert (await refusal(node.apply(drivers="none"))).field == "spec.drivers"
    assert (await node.apply(drivers="virtio-win")).reboot_required, "it has no drive yet"
    assert not (await node.apply(drivers=f"sha256:{disc.sha256}")).changed
    await node.apply(state=DesiredState.RESTARTED, description="the disc stays")
    await node.wait("web1", W.RUNNING)
    drive = node.backend._records[node.vm("web1").uuid].domain.drivers
    assert drive is not None and drive.path == str(node.images.path(disc.sha256))
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", "one"))
    eject = r.UpdateVmRequest(spec=VmSpec(name="web1"), update_mask=("drivers",))
    assert not (await node.call("VmService/UpdateVm", eject)).vm.status.reboot_required
    delete = r.DeleteVmImageRequest(name="virtio-win", version="1")
    assert "web1" in (await refusal(node.call("VmImageService/DeleteVmImage", delete))).message


async def test_a_vm_without_a_video_card_has_no_display(node: InProcessNode) -> None:
    await node.apply(image="tiny", os=GuestOs.WINDOWS_10, memory_mib=256, video=Video.NONE)
    assert node.vm("web1").spec.graphics is Graphics.NONE
    assert (await refusal(node.apply(graphics=Graphics.VNC))).field == "spec.video"
