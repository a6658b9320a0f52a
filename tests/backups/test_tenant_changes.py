"""Backups stay with their tenant when a VM's name is reused, or the VM is transferred."""

from __future__ import annotations

from functools import partial

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import Code, Reason
from blixard.model.governing import TenantResource
from blixard.model.image import CatalogEntry
from blixard.model.vm import DesiredState, VmSpec, WaitCondition
from blixard.state import codec
from blixard.state.vm.backup_transfers import with_owner
from tests.backups.test_disk_restore import restore_disk
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backup_operations import client_of
from tests.support.vm.backups import (
    back_up,
    disk,
    expect_error,
    list_backups,
    restore,
    seeded_bytes,
)


async def test_a_reused_name_selects_the_backup_of_the_given_tenant(node: InProcessNode) -> None:
    await node.apply("shop", image="tiny:1", tenant="red")
    red = await back_up(node, "shop")
    await node.apply("shop", state=DesiredState.ABSENT)
    await node.wait("shop", WaitCondition.ABSENT)
    await node.apply("shop", image="tiny:1", tenant="blue")
    blue = await back_up(node, "shop")

    assert (await list_backups(node, "shop", tenant="red")).best_backup == red.id
    restored = await restore(node, "shop", new_name="copy", tenant="red")
    assert restored.backup == red.id
    assert "was taken of" not in str(restored.warnings)
    assert (await restore_disk(node, "shop", tenant="red")).backup == red.id

    replace_copy = partial(restore, node, "shop", new_name="copy", replace=True)
    assert "use --tenant red without a backup ID" in (await expect_error(replace_copy())).message
    assert (await replace_copy(tenant="red")).backup == red.id

    refusal = await expect_error(restore(node, "shop", new_name="gift", tenant="green"))
    assert "tenant green has no backup of shop" in refusal.message
    gift = await restore(node, "shop", backup=blue.id, new_name="gift", tenant="green")
    assert "tenant blue, and the restore gives its data to tenant green" in str(gift.warnings)


async def test_a_restored_image_leaves_the_catalogue_name_free(
    node: InProcessNode, other: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(other.runtime.node_ctx.image_ports.catalog, "debian:13", CatalogEntry())
    await node.upload(seeded_bytes("debian", 1024), name="debian", version="13", tenant="shared")
    await node.apply("shop", image="debian:13", tenant="red")
    await back_up(node, "shop")
    await restore(other, "shop", new_identity=True)
    assert list(other.state.images) == ["debian-restored:13"]
    assert not (await other.apply("shop", image="debian:13")).changed


async def test_the_former_tenant_cannot_harm_a_transferred_vm(node: InProcessNode) -> None:
    await node.apply("keeps-the-image", image="tiny")
    spare, last = await back_up(node), await back_up(node)
    transfer = r.UpdateVmRequest(spec=VmSpec(name="web1"), new_tenant="blue")
    reply = await node.call("VmService/UpdateVm", transfer)
    assert "the backups of VM web1 stay with tenant default" in str(reply.warnings)
    assert reply.vm.status.backup.last is None
    former, blue = (client_of(node, Role.OPERATOR, (tenant,)) for tenant in ("default", "blue"))

    drill = await former.drill_vm_backup("web1", backup=spare.id, command=["false"])
    assert (await former.wait_operation(drill.id)).drill is not None
    assert "drill" not in str(await blue.problems())
    assert f"operation/{drill.id}" in str(await former.problems())
    assert (await former.delete_vm_backups([spare.id])).deleted == (spare.id,)

    disk(node).unlink()
    for data_lost in (False, True):
        refusal = await expect_error(former.delete_vm_backups([last.id], data_lost=data_lost))
        assert refusal.reason == Reason.BEST_RECOVERY_POINT
        assert not any(word in refusal.message for word in ("web1", "blue", "root disk"))
    assert (await client_of(node).delete_vm_backups([last.id], data_lost=True)).deleted


async def owners(node: InProcessNode) -> list[str]:
    return [backup.tenant for backup in (await list_backups(node, "web1")).backups]


async def test_backups_can_follow_their_vm(node: InProcessNode) -> None:
    backup = await back_up(node)
    planned = await node.apply(new_tenant="blue", backups_from="default", dry_run=True)
    assert planned.actions[-1] == "take the backups and old disks from tenant default"
    assert await owners(node) == ["default"]
    reply = await node.apply(new_tenant="blue", backups_from="default")
    assert "stay" not in str(reply.warnings)
    assert reply.vm.status.backup.last.id == backup.id
    assert not (await node.apply(new_tenant="blue", backups_from="default")).changed
    assert codec.decode(codec.encode(node.state)).backup_transfers == node.state.backup_transfers

    await node.apply(state=DesiredState.ABSENT)
    await node.wait("web1", WaitCondition.ABSENT)
    former, blue = (client_of(node, Role.OPERATOR, (tenant,)) for tenant in ("default", "blue"))
    assert not await former.vm_backups()
    assert not (await former.delete_vm_backups([backup.id], data_lost=True)).deleted
    await blue.restore_vm("web1")
    assert node.state.vm("web1").owner == "blue"


async def test_a_transfer_of_backups_omits_later_backups_and_other_tenants(
    node: InProcessNode,
) -> None:
    await back_up(node)
    reply = await node.apply(new_tenant="blue")
    assert "'blixard vm update web1 --backups-from default'" in str(reply.warnings)
    await node.apply(backups_from="default")
    await node.apply(new_tenant="default")
    later = await back_up(node)
    assert await owners(node) == ["blue", "default"]
    await node.apply(new_tenant="green")
    await node.apply(backups_from="default")
    assert await owners(node) == ["blue", "green"]
    await node.apply(backups_from="blue")
    assert await owners(node) == ["green", "green"]
    assert with_owner(node.state, replace(later, cluster_id="another")).tenant == "default"


async def test_a_transfer_says_which_backups_move_and_stay(node: InProcessNode) -> None:
    await back_up(node)
    await node.apply(new_tenant="other")
    transfer = partial(node.apply, new_tenant="blue", backups_from="other")
    limited = await transfer(dry_run=True, role=Role.OPERATOR, tenants=("other", "blue"))
    assert "nothing was found" in str(limited.warnings) and "default" not in str(limited.warnings)
    assert "stay with tenant default" in str((await transfer()).warnings)
    assert not (await transfer(dry_run=True)).warnings
    typo = str((await node.apply(backups_from="defualt")).warnings)
    assert "nothing was found" in typo and "--backups-from default" in typo
    assert (await node.apply(backups_from="default")).warnings == (
        "tenant default loses its copies of VM web1 to tenant blue (backups: 1, old disks: 0)",
    )


async def test_a_transfer_of_backups_needs_the_former_tenants_permissions(
    node: InProcessNode,
) -> None:
    await back_up(node)
    await node.apply(new_tenant="blue")
    take = partial(node.apply, backups_from="default", role=Role.OPERATOR)
    assert (await expect_error(take(tenants=("blue",)))).code is Code.PERMISSION_DENIED
    await client_of(node).set_policy(
        "hold",
        'forbid (principal, action == Action::"VmService/DeleteVmBackups", resource) '
        'when { resource.tenant == "default" };',
    )
    assert "policy hold" in (await expect_error(take(tenants=("blue", "default")))).message
    assert await owners(node) == ["default"]


async def test_a_failed_drill_is_a_problem_of_the_vm_only_with_its_backup(
    node: InProcessNode,
) -> None:
    await back_up(node)
    admin, blue = client_of(node), client_of(node, Role.OPERATOR, ("blue",))
    await admin.wait_operation((await admin.drill_vm_backup("web1", command=["false"])).id)
    await node.apply(new_tenant="blue")
    assert "drill_failed" not in str(await blue.problems())
    await node.apply(backups_from="default")
    assert "drill_failed" in str(await blue.problems())


async def test_a_new_team_is_warned_about_the_backups_of_an_earlier_team(
    node: InProcessNode,
) -> None:
    await node.apply("shop", image="tiny:1", tenant="ops")
    await back_up(node, "shop")
    await node.apply("shop", state=DesiredState.ABSENT)
    await node.wait("shop", WaitCondition.ABSENT)
    for digit, expected in (("1", True), ("2", False)):
        request = r.CreateTokenRequest(
            id=digit * 12,
            name=digit,
            role=Role.OPERATOR,
            secret_sha256=digit * 64,
            tenants=("ops",),
        )
        warnings = str((await node.call("TokenService/CreateToken", request)).warnings)
        assert ("still owns (backups)" in warnings) is expected and "is new" not in warnings


async def test_a_tenant_sees_only_what_it_may_list(node: InProcessNode) -> None:
    await back_up(node)
    await node.apply(new_tenant="blue", new_name="secret")
    admin, former = client_of(node), client_of(node, Role.OPERATOR, ("default",))
    await admin.create_token("ci", Role.VIEWER, tenants=["default"])
    found = await former.tenant("default")
    assert found.resources == (TenantResource("backups", "web1", "1 in nas"),)
    assert "tokens, policies" in found.warnings[-1]
    assert (await expect_error(former.tenant("blue"))).code is Code.NOT_FOUND
    plan = client_of(node, Role.ADMIN, ("blue",)).tenant("blue", plan_removal=True)
    assert (await expect_error(plan)).code is Code.PERMISSION_DENIED
    await admin.set_policy(
        "hide", 'forbid (principal, action, resource) when { resource.name == "web1" };'
    )
    assert not (await former.tenant("default")).resources
