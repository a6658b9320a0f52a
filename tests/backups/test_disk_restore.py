"""One disk of a backup is restored into a new volume."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.governing import Amounts
from blixard.model.requests import policies as g
from blixard.model.vm import DiskSpec
from blixard.model.volume import VolumeState
from tests.backups.conftest import FAR
from tests.backups.test_restore import ACME, OTHER, own_files
from tests.support.clusters.in_process_node import CALL_KEYWORDS, InProcessNode
from tests.support.vm.backups import BLOCK, back_up, disk, disks, expect_error, volume
from tests.system.permissions.test_actions import set_policy


async def restore_disk(
    node: InProcessNode, name: str = "web1", to: str = "rescue", **fields: Any
) -> r.RestoreVmDiskProgress:
    outer = {key: fields.pop(key) for key in CALL_KEYWORDS if key in fields}
    request = r.RestoreVmDiskRequest(name=name, volume=to, **fields)
    items = node.stream("VmService/RestoreVmDisk", request, **outer)
    last: r.RestoreVmDiskProgress = [item async for item in items][-1]
    if not request.dry_run:
        await node.until(lambda: node.state.volumes[to].settled)
        assert node.state.volumes[to].state is VolumeState.READY
    return last


def seen_by_guest(disk_content: content.DiskContent) -> tuple[int, bytes, bytes]:
    """The size, and the parts of a disk that the fixture writes to."""
    return disk_content.size_bytes, disk_content.read(0, 8 * BLOCK), disk_content.read(FAR, BLOCK)


async def test_volume_is_restored_while_the_vm_runs(node: InProcessNode) -> None:
    backup, backed_up = await back_up(node), disks(node)
    content.write(volume(node, "data"), 5 * BLOCK, b"since")
    before = node.vm("web1"), disks(node), own_files(node)
    dry = await restore_disk(node, disk="data", dry_run=True)
    assert dry.volume and (dry.volume.size_mib, dry.backup) == (32, backup.id)
    assert "rescue" not in node.state.volumes
    await restore_disk(node, disk="data")
    files = own_files(node) - {volume(node, "rescue").name}
    assert (node.vm("web1"), disks(node), files) == before
    await node.apply(disks=(DiskSpec("data"), DiskSpec("rescue")))
    assert disks(node)[2] == backed_up[1]
    events = node.stream("AuditService/ListAuditEvents", r.ListAuditEventsRequest())
    log = [item.event async for item in events if item.event.method.endswith("RestoreVmDisk")]
    assert [event.resource for event in log] == ["vm/web1", "volume/rescue"]
    assert f"backup={backup.id}" in log[0].fields


async def test_a_root_disk_includes_its_image_even_on_a_new_cluster(
    node: InProcessNode, other: InProcessNode
) -> None:
    await back_up(node)
    for cluster in (node, other):
        await restore_disk(cluster)
        restored = content.DiskContent(volume(cluster, "rescue"))
        assert seen_by_guest(restored) == seen_by_guest(content.DiskContent(disk(node)))
    assert not other.state.images and not await other.images.list()
    assert len(await node.images.list()) == 1


async def test_refusals_and_failures_leave_nothing(node: InProcessNode) -> None:
    await back_up(node)
    before = own_files(node)
    assert "(volumes: data)" in (await expect_error(restore_disk(node, disk="log"))).message
    taken = await expect_error(restore_disk(node, to="data"))
    assert (taken.code, taken.field) == (Code.ALREADY_EXISTS, "volume")
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")
    node.fail = lambda operation, path: full if operation == "write_disk:write" else None
    for name in ("", "data"):
        assert await expect_error(restore_disk(node, disk=name)) is full
    assert (own_files(node), set(node.state.volumes)) == (before, {"data"})


async def test_the_volume_belongs_to_the_backups_tenant(node: InProcessNode) -> None:
    await node.apply("theirs", image="tiny:1", tenant="acme")
    await back_up(node, "theirs")
    assert (await expect_error(restore_disk(node, "theirs", **OTHER))).code is Code.NOT_FOUND
    denied = await expect_error(restore_disk(node, "theirs", tenant="other", **ACME))
    assert denied.code is Code.PERMISSION_DENIED
    await restore_disk(node, "theirs")
    assert node.state.volumes["rescue"].owner == "acme"


async def test_policies_and_quotas_apply(node: InProcessNode) -> None:
    await back_up(node)
    for method in (
        *("VmService/RestoreVm", "VmService/ExportVm"),
        *("VolumeService/CreateVolume", "VmImageService/GetVmImage"),
    ):
        await set_policy(node, f'forbid (principal, action == Action::"{method}", resource);')
        with pytest.raises(BlixardError, match="by policy night") as caught:
            await restore_disk(node)
        assert caught.value.reason == Reason.POLICY_FORBIDS
    quota = g.SetTenantQuotaRequest(tenant="default", limits=Amounts(disk_mib=100))
    await node.call("QuotaService/SetTenantQuota", quota)
    assert "quota disk_mib" in (await expect_error(restore_disk(node, disk="data"))).message
    assert not node.calls["write_disk"]
