"""Restoring VMs: as a copy, in place, on another cluster, and with authorization."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET

from blixard.hypervisor.disks import staging
from blixard.hypervisor.fake import content
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.layout import Layout
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.formats.boot_state import BootState
from blixard.model.governing import Amounts
from blixard.model.replicated.secret import user_data_of
from blixard.model.requests import policies as g
from blixard.model.vm import DesiredState, DiskSpec, Firmware, NicSpec, Power, WaitCondition
from blixard.services.staging.restore_staging import remove_leftovers
from tests.backups.conftest import IMAGE, SECRET
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import (
    back_up,
    delete,
    disk,
    disks,
    expect_error,
    list_backups,
    restore,
    seeded_bytes,
    verify_backups,
    volume,
)
from tests.support.vm.foreign_vms import TPM_STATE

W = WaitCondition
ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}
OTHER: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("other",)}


async def stop(node: InProcessNode) -> None:
    await node.apply(state=DesiredState.STOPPED)
    await node.wait("web1", W.STOPPED)


def user_data(node: InProcessNode, name: str = "web1") -> str:
    vm = node.vm(name)
    assert vm.sealed_user_data is not UNSET
    return node.pipeline.node_ctx.secrets.open(vm.sealed_user_data, user_data_of(vm.uuid))


def own_files(node: InProcessNode) -> set[str]:
    """Return the names in the directories of VMs and volumes, except the recorded old disks."""
    paths = (path for kind in ("vms", "volumes") for path in (node.root / kind).iterdir())
    names = {path.name for path in paths if path.suffix != ".age"}
    return names - {f"old-{key}" for key in node.state.old_disks}


async def test_backup_is_restored_as_a_copy(node: InProcessNode) -> None:
    await back_up(node)
    assert (await expect_error(restore(node))).code is Code.ALREADY_EXISTS
    duplicate = await expect_error(restore(node, new_name="web2", keep_identity=True))
    assert "VM web1 already has the backup's identity" in duplicate.message
    before = node.digest(), own_files(node)
    dry = await restore(node, new_name="web2", dry_run=True)
    assert (node.digest(), own_files(node)) == before
    last = await restore(node, new_name="web2", power=Power.RUNNING)
    assert dry.vm and last.vm and (dry.vm.spec, dry.warnings) == (last.vm.spec, last.warnings)
    assert "the restored volume is named data-web2" in last.warnings[0]
    await node.wait("web2", W.RUNNING)
    old, new = node.vm("web1"), node.vm("web2")
    assert disks(node, "web2") == disks(node)
    assert (new.spec.hostname, new.spec.labels, new.image) == ("web2", {}, "tiny:1")
    assert new.uuid != old.uuid
    assert new.spec.nics[0].mac != old.spec.nics[0].mac
    assert new.spec.nics[0].address != old.spec.nics[0].address
    assert not new.user_data_fingerprint


async def test_each_restore_gets_a_new_generation_id(node: InProcessNode) -> None:
    await node.apply(smbios_serial="SN-1")
    await back_up(node)
    await node.apply(generation_id=True)
    await stop(node)
    seen = {node.vm("web1").generation_uuid}
    for _ in range(2):
        await restore(node, replace=True)
        await node.wait("web1", W.STOPPED)
        seen.add(node.vm("web1").generation_uuid)
    assert len(seen) == 3
    assert node.vm("web1").spec.generation_id, "although the backup is older than the device"
    await restore(node, new_name="web2")
    assert [node.vm(name).spec.smbios_serial for name in ("web1", "web2")] == ["SN-1", ""]


async def test_backup_is_restored_in_place(node: InProcessNode) -> None:
    await back_up(node)
    backed_up, original, old_file = disks(node), node.vm("web1"), volume(node, "data")
    content.write(disk(node), 0, b"ransomware")
    assert (
        "stop the VM before replacing its disks"
        in (await expect_error(restore(node, replace=True))).message
    )
    await stop(node)
    more = (DiskSpec(volume="data", size_mib=40), DiskSpec(volume="later", size_mib=1))
    await node.apply(vcpus=3, disk_mib=100, disks=more, user_data="#cloud-config\n")
    await node.until(lambda: all(record.settled for record in node.state.volumes.values()))
    last = await restore(node, replace=True, power=Power.RUNNING)
    await node.wait("web1", W.RUNNING)
    now = node.vm("web1")
    assert (now.uuid, now.spec, now.created_at_ms) == (
        original.uuid,
        original.spec,
        original.created_at_ms,
    )
    assert (disks(node), user_data(node), now.restoring) == (backed_up, "#cloud-config\n", UNSET)
    assert last.warnings == (
        "volume later is not in the backup: the volume is detached and left unchanged",
    )
    assert volume(node, "later").exists()
    assert not old_file.exists()
    assert len(own_files(node)) == 3
    assert not (await back_up(node)).incremental


async def test_a_copy_gets_only_the_labels_that_the_request_asks_for(node: InProcessNode) -> None:
    await node.apply(labels={"team": "shop", "set": "web"})
    await back_up(node)
    saved: dict[str, Any] = {"labels_from_backup": True}
    cases: list[tuple[dict[str, Any], dict[str, str]]] = [
        ({"new_labels": {"a": "b"}}, {"a": "b"}),
        (saved | {"drop_labels": ("set", "absent")}, {"team": "shop"}),
        (saved | {"new_labels": {"set": "rescue"}}, {"team": "shop", "set": "rescue"}),
        (saved | {"drop_labels": ("*",), "new_labels": {"a": "b"}}, {"a": "b"}),
    ]
    for number, (options, labels) in enumerate(cases):
        await restore(node, new_name=f"copy{number}", **options)
        assert node.vm(f"copy{number}").spec.labels == labels
    for field, value in (("new_labels", {"a b": ""}), ("drop_labels", ("set=web",))):
        error = await expect_error(restore(node, new_name="bad", **{field: value}))
        assert (error.code, error.field.partition(".")[0]) == (Code.INVALID_ARGUMENT, field)


async def test_restore_refuses_to_discard_snapshots(node: InProcessNode) -> None:
    await back_up(node)
    await stop(node)
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", "kept"))
    assert "has the snapshots kept" in (await expect_error(restore(node, replace=True))).message


@pytest.mark.parametrize("step", ["write_disk", "write_disk:write", "write_disk:close"])
async def test_failed_restore_leaves_the_vm_unchanged(node: InProcessNode, step: str) -> None:
    await back_up(node)
    content.write(disk(node), 0, b"since")
    await stop(node)
    before = node.vm("web1"), disks(node), own_files(node)
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")
    node.fail = lambda operation, path: full if operation == step and "volume" in path else None
    assert await expect_error(restore(node, replace=True)) is full
    assert (node.vm("web1"), disks(node), own_files(node)) == before


async def test_disk_swap_is_completed_after_a_restart(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    backed_up = disks(node)
    content.write(disk(node), 0, b"since")
    await stop(node)
    unavailable = BlixardError(Code.UNAVAILABLE, "libvirtd does not answer")
    node.fail = lambda operation, uuid: unavailable if operation == "undefine" else None
    request = r.RestoreVmRequest(name="web1", replace=True)
    assert [item async for item in node.stream("VmService/RestoreVm", request)][-1].vm
    await node.wait_called("undefine")
    assert (
        "is being restored from a backup" in (await expect_error(node.apply(disk_mib=99))).message
    )
    lost = staging.Staging(node.root / "vms", "cut-off")
    lost.create()
    lost.add_volume("of-nobody").touch()
    lost.finish()
    await remove_leftovers(node.pipeline.node_ctx)
    assert lost.is_awaiting_handover(), "the restore command may still be in flight"
    monkeypatch.setattr(staging, "STALE_SECONDS", 0)
    await remove_leftovers(node.pipeline.node_ctx)
    trash = node.pipeline.node_ctx.gate.trash
    (entry,) = trash.entries.values()
    await trash.purge(entry)
    await node.stop()
    node.fail = lambda operation, uuid: None
    await node.start()
    await node.wait("web1", W.DEFINED)
    assert disks(node) == backed_up
    assert len(own_files(node)) == 2


async def test_vm_is_restored_on_a_new_cluster_with_its_identity(
    node: InProcessNode, other: InProcessNode, tmp_path: Path
) -> None:
    await stop(node)
    await node.apply("uefi", image="tiny", firmware=Firmware.UEFI, tpm=True, cdrom="tiny")
    await node.wait("uefi", W.DEFINED)
    state = BootState(variables=seeded_bytes("variables", 540_672), tpm=TPM_STATE)
    nvram_tpm.write(Layout(node.root).vm(node.vm("uefi").uuid), state, secure_boot=False)
    await asyncio.gather(back_up(node), back_up(node, "uefi"))
    error = await expect_error(restore(other, keep_identity=True))
    assert "that cluster's file pki/secrets.key" in error.message
    assert not other.state.images
    await restore(other, new_name="bare", without_user_data=True, dry_run=True)
    shutil.copy(node.root / "pki" / "secrets.key", tmp_path / "old.key")
    await restore(other, keep_identity=True)
    original, now = node.vm("web1"), other.vm("web1")
    assert (now.uuid, now.spec, now.disk_bytes) == (
        original.uuid,
        original.spec,
        original.disk_bytes,
    )
    assert (disks(other), user_data(other)) == (disks(node), SECRET)
    assert other.images.path(now.image_sha256).read_bytes() == IMAGE
    assert "was taken by another cluster" in (await expect_error(restore(other, "uefi"))).message
    await restore(other, "uefi", new_identity=True)
    files = Layout(other.root).vm(other.vm("uefi").uuid)
    assert BootState(files.nvram.read_bytes(), files.tpm_state.read_bytes()) == state
    assert other.vm("uefi").disk_bytes == node.vm("uefi").disk_bytes


async def test_restore_handles_an_image_name_with_other_content(
    node: InProcessNode, other: InProcessNode
) -> None:
    await node.upload(seeded_bytes("disc", 2048), name="disc")
    await node.apply(cdrom="disc")
    await back_up(node)
    await other.upload(seeded_bytes("another image", 1024))
    last = await restore(other, new_identity=True, networks=("lan",))
    assert last.warnings[0] == "the CD-ROM drive is left empty: the cluster has no image disc:1"
    assert other.vm("web1").image.startswith("web1:vm-")
    assert other.vm("web1").spec.nics[0].network == "lan"
    assert disks(other) == disks(node)


async def test_backups_are_visible_only_to_their_tenant(node: InProcessNode) -> None:
    await node.upload(seeded_bytes("own", 1024), name="own", **ACME)
    await node.apply("mine", image="own", disks=(DiskSpec("mine", 1),), **ACME)
    mine, plain = await back_up(node, "mine", **ACME), await back_up(node)
    assert (await list_backups(node, **ACME)).backups == (mine,)
    assert (await list_backups(node, tenant="default")).backups == (plain,)
    assert await verify_backups(node, **ACME) == {mine.id: ""}
    await node.apply("mine", state=DesiredState.ABSENT, **ACME)
    await node.wait("mine", W.ABSENT)
    assert not (await list_backups(node, "mine", **OTHER)).backups
    assert not (await delete(node, mine, plain, **OTHER)).deleted
    for name in ("mine", "web1", "absent"):
        for call in (
            restore(node, name, new_name="loot", **OTHER),
            verify_backups(node, name, **OTHER),
        ):
            assert (
                await expect_error(call)
            ).message == f"there is no backup of {name} in store nas on n1"
    denied = await expect_error(restore(node, "mine", tenant="other", **ACME))
    assert denied.code is Code.PERMISSION_DENIED
    over = await expect_error(restore(node, "mine", new_name="web1", replace=True, **ACME))
    assert "the name web1 is already in use" in over.message
    assert over.reason == Reason.NAME_UNAVAILABLE
    mixed = await expect_error(restore(node, "mine", new_name="web1", replace=True))
    assert "belongs to tenant default" in mixed.message
    await restore(node, "mine")
    assert node.vm("mine").owner == node.state.volumes["mine"].owner == "acme"


async def test_quotas_count_only_added_resources(node: InProcessNode) -> None:
    await back_up(node)
    await stop(node)
    quota = g.SetTenantQuotaRequest(tenant="default", limits=Amounts(vms=1, disk_mib=96, vcpus=2))
    await node.call("QuotaService/SetTenantQuota", quota)
    assert "quota vms of tenant" in (await expect_error(restore(node, new_name="web2"))).message
    assert not node.calls["write_disk"], "the quota is checked before anything is written"
    await restore(node, replace=True)
    await node.apply(vcpus=2)
    await back_up(node)
    await node.apply(vcpus=1)
    lower = g.SetTenantQuotaRequest(tenant="default", limits=Amounts(vcpus=1))
    await node.call("QuotaService/SetTenantQuota", lower)
    assert "quota vcpus of tenant" in (await expect_error(restore(node, replace=True))).message


@pytest.mark.parametrize(
    ("action", "options"),
    [
        ("VmService/CreateVm", {"new_name": "web2"}),
        ("VmService/StartVm", {"new_name": "web2", "power": Power.RUNNING}),
        ("VmService/UpdateVm", {"new_name": "web2"}),
        ("VmService/DeleteVm", {"replace": True}),
        ("VolumeService/DeleteVolume", {"replace": True}),
    ],
)
async def test_restore_cannot_bypass_a_forbidding_policy(
    node: InProcessNode, action: str, options: dict[str, Any]
) -> None:
    await back_up(node)
    await stop(node)
    text = f'forbid (principal, action == Action::"{action}", resource);'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))
    error = await expect_error(restore(node, **options))
    assert "by policy night" in error.message
    assert error.reason == Reason.POLICY_FORBIDS


async def test_policies_see_the_labels_in_a_backup(node: InProcessNode) -> None:
    backup = await back_up(node)
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", W.ABSENT)
    text = 'forbid (principal, action, resource) when { resource.labels.contains("team=shop") };'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))
    for call in (list_backups(node), delete(node, backup)):
        error = await expect_error(call)
        assert "by policy night" in error.message
        assert error.reason == Reason.POLICY_FORBIDS


async def test_a_deleted_vm_gets_its_chosen_nat_address_back(node: InProcessNode) -> None:
    await node.apply(nics=(NicSpec(network="nat"),))
    prefix, _, host = str(node.vm("web1").spec.nics[0].address).rpartition(".")
    address = f"{prefix}.{11 if host == '10' else 10}"
    await node.apply(nics=(NicSpec(network="nat", address=address),))
    await back_up(node)
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", W.ABSENT)
    await restore(node)
    assert node.vm("web1").spec.nics[0].address == address
