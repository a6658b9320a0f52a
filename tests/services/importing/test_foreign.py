"""Importing VMs of other hypervisors, from their files through the client to a node."""

from __future__ import annotations

from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import pytest

from blixard.client.machine_body import body_of
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.foreign import ForeignDomain
from blixard.model.governing import Amounts
from blixard.model.requests.policies import SetTenantQuotaRequest
from blixard.model.vm import DiskSpec, VmSpec, WaitCondition
from tests.services.importing.test_archive import exported, imported
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm import foreign_vms

W = WaitCondition


@pytest.fixture
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the boot disk `system` and UEFI variables."""
    directory = tmp_path_factory.mktemp("source")
    (directory / "system").write_bytes(b"boot".ljust(1 << 20, b"\0"))
    (directory / "variables").write_bytes(foreign_vms.VARIABLES)
    return directory


async def import_path(node: InProcessNode, path: Path, **fields: Any) -> r.VmReply:
    where = {"directories": fields.pop("directories", ()), "files": fields.pop("files", {})}
    request = r.ImportVmRequest(**fields)
    body = await body_of(path, **where, dry_run=request.dry_run, progress=None)
    reply: r.VmReply = await node.call("VmService/ImportVm", request, body=body())
    return reply


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


def volume(node: InProcessNode, name: str) -> Path:
    return node.root / "volumes" / f"{node.state.volumes[name].uuid}.qcow2"


async def stored_files(node: InProcessNode) -> list[object]:
    return [*node.root.glob("vms/*"), *node.root.glob("volumes/*"), *await node.images.list()]


async def test_proxmox_vm_is_imported_and_survives_an_export(
    empty: InProcessNode, source: Path
) -> None:
    node = empty
    conf = foreign_vms.write_proxmox_vm(
        source, source / "system", source / "variables", foreign_vms.TPM_STATE
    )
    images = source / "var/lib/vz/images/104"
    (images / "vm-104-disk-2.raw").write_bytes(foreign_vms.TPM_STATE)
    assert "--disks DIR" in (await refusal(import_path(node, conf))).message
    options: dict[str, Any] = {"directories": [source / "var/lib/vz"], "networks": ("nat",)}
    dry = await import_path(node, conf, dry_run=True, **options)
    assert not node.state.vms and not await stored_files(node)
    created = await import_path(node, conf, **options)
    assert created.warnings == dry.warnings
    assert any(
        "is on network nat; it was on bridge vmbr0" in warning for warning in created.warnings
    )
    assert created.vm is not None and dry.vm is not None
    assert created.vm.spec.nics == dry.vm.spec.nics
    assert dry.vm.spec.disks and not dry.vm.status.pending_changes
    assert not created.vm.spec.secure_boot, "the guest OS enables nothing that the source VM lacked"
    await node.wait("books-pve", W.DEFINED)
    assert foreign_vms.has_sample_data(volume(node, "disk2-books-pve"), source)
    assert len(await node.images.list()) == 1, "temporary images are removed"

    detach = r.UpdateVmRequest(spec=VmSpec(name="books-pve"), update_mask=("disks",))
    await node.call("VmService/UpdateVm", detach)
    archive = source / "books.tar"
    archive.write_bytes(await exported(node, "books-pve"))
    await import_path(node, archive, name="again", dry_run=True)
    await import_path(node, archive, name="again")
    for name in ("books-pve", "again"):
        directory = node.root / "vms" / node.vm(name).uuid
        assert (directory / "nvram.fd").read_bytes() == foreign_vms.VARIABLES
        assert (directory / "tpm.state").read_bytes() == foreign_vms.TPM_STATE
    assert not node.vm("again").spec.secure_boot


async def test_two_disks_with_the_same_name_never_share_a_file(
    empty: InProcessNode, source: Path
) -> None:
    conf = source / "7.conf"
    conf.write_text("name: twins\nmemory: 64\nsata0: fast:system\nsata1: slow:system\n")
    assert "sata0 and sata1 both resolve to" in (await refusal(import_path(empty, conf))).message
    assert (
        "it has sata0, sata1"
        in (await refusal(import_path(empty, conf, files={"x": conf}))).message
    )
    (source / "data").write_bytes(foreign_vms.DATA)
    await import_path(empty, conf, files={"sata1": source / "data"})
    assert empty.vm("twins").spec.disks == (DiskSpec("disk2-twins", 3),)


async def test_description_cannot_refer_to_files_outside_its_directory(
    empty: InProcessNode, source: Path
) -> None:
    conf = source / "below" / "7.conf"
    conf.parent.mkdir()
    for named in (source / "system", "local:../system"):
        conf.write_text(f"name: curious\nsata0: {named}\n")
        assert f"is not in {conf.parent}" in (await refusal(import_path(empty, conf))).message


async def test_ova_is_imported_with_its_members_in_any_order(
    empty: InProcessNode, source: Path
) -> None:
    node = empty
    foreign_vms.write_ovf_export(source, source / "system")
    await imported(node, foreign_vms.ova(source), size=1 << 16)
    assert [disk.size_mib for disk in node.vm("cafe-shop-prod").spec.disks] == [3, 1024]
    assert foreign_vms.has_sample_data(volume(node, "disk2-cafe-shop-prod"), source)
    repacked = source / "by hand.ova"
    repacked.write_bytes(foreign_vms.ova(source, "shop data.vmdk", "shop-disk1.vmdk", "shop.ovf"))
    reply = await import_path(node, repacked, name="two")
    assert "interface 1 has a new MAC address" in " ".join(reply.warnings)
    assert node.vm("two").image == node.vm("cafe-shop-prod").image


async def test_refused_import_leaves_nothing(empty: InProcessNode, source: Path) -> None:
    node = empty
    description = foreign_vms.write_ovf_export(source, source / "system")
    names = ("shop.ovf", "shop.mf", "shop data.vmdk", "shop-disk1.vmdk")
    complete = foreign_vms.ova(source, *names)
    error = await refusal(imported(node, foreign_vms.ova(source, *names[:3])))
    assert "is missing shop-disk1" in error.message
    assert (
        "is truncated"
        in (await refusal(imported(node, complete[: len(complete) - 30_000]))).message
    )
    assert (await refusal(imported(node, complete, networks=("none",)))).code is Code.NOT_FOUND
    assert (await refusal(imported(node, complete, networks=("nat",) * 3))).field == "networks"
    disk = source / "shop-disk1.vmdk"
    disk.write_bytes(disk.read_bytes() + bytes(512))
    error = await refusal(import_path(node, description))
    assert "shop-disk1.vmdk (vmdisk1) is damaged" in error.message
    assert not node.state.vms and not await stored_files(node)

    create = r.CreateVolumeRequest(name="disk2-web1", size_mib=1)
    await node.call("VolumeService/CreateVolume", create)
    error = await refusal(imported(node, complete, "web1"))
    assert (error.code, "disk2-web1" in error.message) == (Code.ALREADY_EXISTS, True)
    assert error.reason == Reason.NAME_IN_USE


async def test_files_are_removed_if_the_state_refuses_the_import(
    empty: InProcessNode, source: Path
) -> None:
    """The refusal comes from a quota that only the actual size of a disk exceeds."""
    quota = SetTenantQuotaRequest(tenant="default", limits=Amounts(disk_mib=3))
    await empty.call("QuotaService/SetTenantQuota", quota)
    (source / "data").write_bytes(foreign_vms.DATA)
    conf = source / "7.conf"
    conf.write_text("name: big\nbios: ovmf\nefidisk0: a:variables\nsata0: a:system\nsata1: a:data")
    assert (await refusal(import_path(empty, conf))).code is Code.RESOURCE_EXHAUSTED
    assert not await stored_files(empty)


async def test_second_disk_of_an_adopted_domain_becomes_a_volume(
    empty: InProcessNode, source: Path
) -> None:
    node = empty
    (source / "data").write_bytes(foreign_vms.DATA)
    paths = (
        source / "system",
        foreign_vms.convert(source / "data", source / "data.qcow2", "qcow2"),
    )
    domain = ForeignDomain("legacy", vcpus=1, memory_mib=48, disk_paths=tuple(map(str, paths)))
    node.backend.foreign_domains.append(domain)
    spec = VmSpec(name="web1", disks=(DiskSpec("more", 1),))
    for dry_run in (True, False):
        assert not node.state.vms and not node.calls["export_foreign"]
        request = r.AdoptVmRequest(domain="legacy", spec=spec, dry_run=dry_run)
        *_, last = [item async for item in node.stream("VmService/AdoptVm", request)]
        assert last.warnings == ("disk data.qcow2 becomes volume disk2-web1",)
    await node.wait("web1", W.DEFINED)
    assert node.vm("web1").spec.disks == (DiskSpec("disk2-web1", 3), DiskSpec("more", 1))
    assert foreign_vms.has_sample_data(volume(node, "disk2-web1"), source)
