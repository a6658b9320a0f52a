"""VMs without an image, ISO images, the boot order and the CPU model."""

from __future__ import annotations

import gzip
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.errors import Code
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, Graphics, VmSpec, WaitCondition
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm, given_fields
from blixard.state import codec
from tests.services.importing.test_archive import exported, imported
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm import backups
from tests.support.vm.backups import expect_error
from tests.support.vm.installer import installer_iso

ISO = installer_iso(b"")


async def install(node: InProcessNode, **fields: Any) -> None:
    """Create web1 without an image, write to its disk, and eject and delete the ISO."""
    await node.upload(ISO, name="setup")
    await node.apply(cdrom="setup", disk_mib=8, **fields)
    await node.wait("web1", WaitCondition.DEFINED)
    content.write(backups.disk(node), 0, b"installed system")
    await node.apply(update_mask=("cdrom",))
    await node.call(
        "VmImageService/DeleteVmImage", r.DeleteVmImageRequest(name="setup", version="1")
    )


async def test_vm_without_an_image_starts_with_a_display(empty: InProcessNode) -> None:
    fields = {"disk_mib": 8, "boot_order": ("network", "disk"), "state": DesiredState.STARTED}
    await empty.apply("web1", **fields)
    vm = (await empty.wait("web1", WaitCondition.RUNNING)).vm
    assert vm is not None
    assert (vm.image, vm.image_sha256, vm.spec.graphics) == ("", "", Graphics.VNC)
    assert not empty.state.images and not await empty.images.list()
    assert not (await empty.apply("web1", **fields)).changed
    assert not (await empty.apply(update_mask=("image",))).changed
    assert (await empty.apply(boot_order=("disk", "network"))).reboot_required
    assert (await expect_error(empty.apply(update_mask=("nics",)))).field == "spec.boot_order"


@pytest.mark.parametrize(
    "fields",
    [
        {"disk_mib": 8},
        {"cdrom": "tiny"},
        {"disk_mib": 8, "cdrom": "tiny", "update_mask": ("disk_mib",)},
    ],
)
async def test_change_to_a_misspelled_vm_creates_nothing(
    node: InProcessNode, fields: dict[str, Any]
) -> None:
    error = await expect_error(node.apply(**fields))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "spec.image")


async def test_iso_is_recognized_by_its_content(node: InProcessNode) -> None:
    image = (await node.upload(gzip.compress(ISO), name="setup")).image
    assert image is not None and image.is_iso
    assert not node.state.images["tiny:1"].is_iso
    assert codec.decode(codec.encode(node.state)).images == node.state.images
    (warning,) = (await node.apply(image="setup", dry_run=True)).warnings
    assert "setup:1 is an ISO file" in warning


async def test_iso_of_an_older_version_is_recognized_at_its_next_import(
    empty: InProcessNode,
) -> None:
    await empty.upload(ISO)
    await empty.propose(
        c.PutImage(image=replace(empty.state.images["tiny:1"], name="old", is_iso=UNSET))
    )
    assert [(await empty.upload(ISO, name="old")).changed for _ in range(2)] == [True, False]
    assert empty.state.images["old:1"].is_iso


async def test_empty_base_cannot_become_an_image_that_could_be_deleted(
    empty: InProcessNode,
) -> None:
    await install(empty)
    error = await expect_error(empty.upload(b"", sha256=EMPTY_BASE_SHA256))
    assert error.code is Code.INVALID_ARGUMENT
    assert empty.images.path(EMPTY_BASE_SHA256).exists()


async def test_clone_and_export_have_the_installed_data(empty: InProcessNode) -> None:
    await install(empty)
    await empty.apply("copy", clone_of="web1")
    await empty.wait("copy", WaitCondition.DEFINED)
    assert backups.disks(empty, "copy") == backups.disks(empty)
    await imported(empty, await exported(empty), "imported")
    assert b"installed system" in empty.images.path(empty.vm("imported").image_sha256).read_bytes()


async def test_backup_is_restored_on_other_hardware_without_an_image(empty: InProcessNode) -> None:
    await install(empty, cpu_model="fake")
    await backups.init(empty)
    backup, saved = await backups.back_up(empty), backups.disks(empty)
    assert await backups.verify_backups(empty) == {backup.id: ""}
    await empty.apply(state=DesiredState.ABSENT)
    await empty.wait("web1", WaitCondition.ABSENT)
    empty.images.path(EMPTY_BASE_SHA256).unlink()
    record = empty.state.nodes["n1"]
    assert record.offer
    await empty.propose(c.PutNode(node=replace(record, offer=replace(record.offer, cpu_models=()))))
    (warning,) = (await backups.restore(empty)).warnings
    assert "CPU model fake" in warning
    assert backups.disks(empty) == saved
    assert not empty.state.images


async def test_guest_reports_the_cpu_model_that_it_started_with(node: InProcessNode) -> None:
    assert (
        await expect_error(node.apply(image="tiny", cpu_model="EPYC"))
    ).field == "spec.cpu_model"
    await node.apply(image="tiny", cpu_model="fake", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    assert (await expect_error(node.apply(cpu_model="EPYC"))).field == "spec.cpu_model"
    assert (await node.apply(cpu_model="host")).reboot_required
    assert node.vm("web1").report.cpu_model == "fake"
    await node.apply(state=DesiredState.RESTARTED)
    await node.until(lambda: node.vm("web1").report.cpu_model == "host")


async def test_new_vm_is_placed_on_a_node_with_its_cpu_model(node: InProcessNode) -> None:
    first = node.state.nodes["n1"]
    assert first.offer
    second = replace(first, name="n2", offer=replace(first.offer, cpu_models=("EPYC",)))
    await node.join(2)
    await node.propose(c.PutNode(node=second), "n2")
    for model, expected in (("fake", "n1"), ("EPYC", "n2")):
        spec = VmSpec(name="web1", image="tiny", cpu_model=model)
        desired = DesiredVm(spec=spec, given=given_fields(spec, ()), state=DesiredState.STARTED)
        body = plan_vm(node.state, desired).body
        assert isinstance(body, c.CreateVm) and body.vm.node == expected
