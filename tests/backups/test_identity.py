"""Backups belong to a VM's UUID and to a cluster, not to a name that can be reused."""

from __future__ import annotations

from typing import Any

from blixard.hypervisor.fake import content
from blixard.model.cluster import Role
from blixard.model.errors import Code
from blixard.model.vm import DesiredState, WaitCondition
from blixard.model.vm_backup import VmBackup
from tests.backups.test_restore import ACME, stop
from tests.services.vm.test_static_addresses import static
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import (
    back_up,
    disk,
    disks,
    expect_error,
    list_backups,
    restore,
    store_path,
    verify_backups,
)
from tests.system.permissions.test_actions import set_policy


async def recreate(node: InProcessNode) -> None:
    """Delete web1, and create another VM with its name."""
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    await node.apply(image="tiny", description="new")
    await node.wait("web1", WaitCondition.DEFINED)


async def drill(other: InProcessNode) -> VmBackup:
    """Restore web1 with its identity on a second cluster, change it, and back it up there."""
    await restore(other, keep_identity=True, without_user_data=True)
    await other.apply(description="drill")
    content.write(disk(other), 0, b"drill")
    return await back_up(other)


async def test_a_deleted_vms_backup_replaces_its_namesake_only_by_id(node: InProcessNode) -> None:
    old = await back_up(node)
    await recreate(node)
    before = node.vm("web1")
    for call in (restore(node, replace=True), restore(node, replace=True, dry_run=True)):
        error = await expect_error(call)
        assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "backup")
        assert f"{old.id} (VM {old.uuid})" in error.message
    assert node.vm("web1") == before
    assert (await list_backups(node, "web1")).default_backup == ""
    last = await restore(node, replace=True, backup=old.id)
    assert any(f"was taken of VM {old.uuid}, not of" in text for text in last.warnings)
    assert (node.vm("web1").uuid, node.vm("web1").spec.description) == (before.uuid, "new")


async def test_another_vms_backup_drops_the_user_data_with_a_warning(node: InProcessNode) -> None:
    old = await back_up(node)
    await recreate(node)
    await node.apply(user_data="#cloud-config\nruncmd: [mkfs /dev/vdb]\n")
    await stop(node)
    for dry_run in (True, False):
        last = await restore(node, replace=True, backup=old.id, dry_run=dry_run)
        assert any("VM web1 loses its user-data" in text for text in last.warnings)
    assert not node.vm("web1").sealed_user_data
    last = await restore(node, replace=True, backup=old.id, dry_run=True)
    assert not any("user-data" in text for text in last.warnings)


async def test_an_earlier_namesake_is_named_only_to_its_tenant(node: InProcessNode) -> None:
    await back_up(node)
    earlier = await back_up(node)
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    await node.upload(b"own" * 512, name="own", **ACME)
    await node.apply(image="own", **ACME)
    await node.wait("web1", WaitCondition.DEFINED)
    newest = await back_up(node, **ACME)
    cases: list[tuple[dict[str, Any], bool]] = [
        ({}, True),
        (ACME, False),
        ({"tenant": "acme"}, False),
        ({"backup": newest.id}, False),
    ]
    for options, is_named in cases:
        last = await restore(node, new_name="copy", dry_run=True, **options)
        assert (last.backup, earlier.id in " ".join(last.warnings)) == (newest.id, is_named)


async def test_verifying_a_vm_ignores_its_namesakes_backups(node: InProcessNode) -> None:
    old = await back_up(node)
    await recreate(node)
    assert old.id in (await expect_error(verify_backups(node, "web1"))).message
    assert await verify_backups(node, "web1", backups=(old.id,)) == {old.id: ""}
    own = await back_up(node)
    assert not own.incremental
    assert await verify_backups(node, "web1") == {own.id: ""}


async def test_newer_backup_of_another_cluster_is_skipped(
    node: InProcessNode, other: InProcessNode
) -> None:
    own, backed_up = await back_up(node), disks(node)
    foreign = await drill(other)
    await stop(node)
    reply = await list_backups(node, "web1")
    assert (reply.backups, reply.default_backup) == ((own, foreign), own.id)
    for last in (await restore(node, new_name="copy"), await restore(node, replace=True)):
        assert last.backup == own.id
        assert any(foreign.id in text and foreign.cluster_id in text for text in last.warnings)
    assert disks(node) == disks(node, "copy") == backed_up


async def test_another_clusters_backup_replaces_a_vm_only_by_id(
    node: InProcessNode, other: InProcessNode
) -> None:
    foreign = await back_up(node)
    await restore(other, keep_identity=True, without_user_data=True)
    error = await expect_error(restore(other, replace=True, without_user_data=True))
    assert f"{foreign.id} (VM {foreign.uuid} of cluster {foreign.cluster_id})" in error.message
    await restore(other, replace=True, without_user_data=True, backup=foreign.id)


async def test_a_backup_after_another_clusters_has_this_vms_data(
    node: InProcessNode, other: InProcessNode
) -> None:
    await back_up(node)
    await drill(other)
    content.write(disk(node), 1 << 20, b"production")
    await restore(node, backup=(await back_up(node)).id, new_name="copy")
    assert disks(node, "copy") == disks(node)


async def test_a_renamed_vm_is_restored_from_its_own_backups(node: InProcessNode) -> None:
    own = await back_up(node)
    await stop(node)
    await node.apply(new_name="shop")
    await node.apply(image="tiny")
    namesake = await back_up(node)
    assert (await restore(node, "shop", replace=True)).backup == own.id
    assert (await restore(node, replace=True)).backup == namesake.id


async def test_one_vm_replaces_another_when_both_are_named(node: InProcessNode) -> None:
    first = await back_up(node)
    await node.apply("staging", image="tiny")
    await node.wait("staging", WaitCondition.DEFINED)
    assert (await restore(node, new_name="staging", replace=True)).backup == first.id
    await recreate(node)
    second = await back_up(node)
    await node.apply(state=DesiredState.ABSENT)
    await node.wait("web1", WaitCondition.ABSENT)
    error = await expect_error(restore(node, new_name="staging", replace=True))
    assert first.id in error.message and second.id in error.message


async def test_an_unreadable_newest_backup_of_a_namesake_is_not_skipped(
    node: InProcessNode,
) -> None:
    backups = sorted([await back_up(node), await back_up(node)], key=lambda backup: backup.id)
    (manifest,) = store_path(node).glob(f"backups/*{backups[-1].id}*")
    manifest.write_bytes(b"damaged")
    await recreate(node)
    assert backups[-1].id in (await expect_error(restore(node, new_name="rescue"))).message


async def test_policy_for_one_vm_does_not_allow_overwriting_another(node: InProcessNode) -> None:
    await back_up(node)
    await stop(node)
    await node.apply("other", image="tiny", state=DesiredState.STOPPED)
    await node.wait("other", WaitCondition.STOPPED)
    text = (
        'permit (principal, action == Action::"VmService/RestoreVm", resource) '
        'when { resource.name == "web1" };'
    )
    await set_policy(node, text)
    denied = await expect_error(restore(node, new_name="other", replace=True, role=Role.VIEWER))
    assert denied.code is Code.PERMISSION_DENIED
    await restore(node, replace=True, role=Role.VIEWER)


async def test_a_restore_neither_reverts_nor_copies_a_static_address(node: InProcessNode) -> None:
    await node.apply(nics=static("192.0.2.12/24"), dns_servers=("192.0.2.35",))
    await back_up(node)
    await node.apply(nics=static("192.0.2.21/24"), dns_servers=("192.0.2.53",))
    await stop(node)
    corrected = node.vm("web1").spec
    await restore(node, replace=True)
    assert "copy uses DHCP" in " ".join((await restore(node, new_name="copy")).warnings)
    assert node.vm("web1").spec == corrected and not node.vm("copy").spec.static_ips


async def test_a_restore_advises_dhcp_if_its_address_is_taken(node: InProcessNode) -> None:
    await node.apply(nics=static("192.0.2.21/24"))
    await back_up(node)
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    await node.apply("web2", image="tiny", nics=static("192.0.2.21/24"))
    assert "with --network lan" in (await expect_error(restore(node, keep_identity=True))).message
    await restore(node, keep_identity=True, networks=("lan",))
    assert not node.vm("web1").spec.static_ips
