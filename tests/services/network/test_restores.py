"""The interfaces and security groups of restored and imported VMs, on an in-process node."""

from __future__ import annotations

from typing import Any

from msgspec import UNSET

from blixard.model import requests as r
from blixard.model.errors import Code
from blixard.model.forward import Forward
from blixard.model.vm import DesiredState, NicSpec, Power, VmSpec, WaitCondition
from tests.services.importing.test_archive import exported, imported
from tests.services.network.test_networks import put as put_network
from tests.services.network.test_networks import refused
from tests.services.network.test_security_groups import NAT, delete, put
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm import backups

NEW_NAT = (NicSpec(network="nat", mac="52:54:00:00:00:99"),)
FORWARDED = NicSpec(network="nat", forwards=(Forward(host_port=2222, guest_port=22),))


async def back_up(node: InProcessNode, **fields: Any) -> VmSpec:
    await backups.init(node)
    await node.upload(b"shared image" * 100, name="common", tenant="shared")
    await node.apply(image="common", **fields)
    await node.wait("web1", WaitCondition.DEFINED)
    await backups.back_up(node)
    return node.vm("web1").spec


async def check_keeps_current_settings(node: InProcessNode, warning: str = "") -> None:
    await node.wait("web1", WaitCondition.DEFINED)
    before = node.vm("web1").spec
    last = await backups.restore(node, replace=True)
    assert node.vm("web1").spec == before
    assert any(warning in text for text in last.warnings) if warning else not last.warnings


async def test_restore_in_place_after_a_group_was_deleted(node: InProcessNode) -> None:
    await put(node)
    await back_up(node, nics=NAT, security_groups=("db",))
    await node.apply(update_mask=("security_groups",))
    await delete(node)
    await check_keeps_current_settings(node)


async def test_restore_in_place_after_the_vm_joined_a_group(node: InProcessNode) -> None:
    await put(node)
    await back_up(node)
    await node.apply(nics=NEW_NAT, security_groups=("db",))
    await check_keeps_current_settings(node, "cannot filter")


async def test_restore_in_place_after_a_transfer(node: InProcessNode) -> None:
    await put_network(node, "backend", bridge="br0", tenant="default")
    await back_up(node, nics=(NicSpec(network="backend"),))
    transfer = r.UpdateVmRequest(spec=VmSpec(name="web1", nics=NEW_NAT), new_tenant="acme")
    await node.call("VmService/UpdateVm", transfer)
    await check_keeps_current_settings(node, "another tenant")


async def test_restore_in_place_uses_the_interfaces_of_the_backup_while_they_are_free(
    node: InProcessNode,
) -> None:
    original = await back_up(node, nics=(FORWARDED,))
    await node.apply(nics=NEW_NAT)
    await backups.restore(node, replace=True)
    assert node.vm("web1").spec == original
    await node.apply(nics=NAT)
    await check_keeps_current_settings(node)
    await node.apply(nics=NEW_NAT)
    await node.apply("web2", image="tiny", nics=(FORWARDED,))
    await check_keeps_current_settings(node, "already forwarded")


async def test_a_new_vm_omits_missing_groups_only_if_it_stays_stopped(node: InProcessNode) -> None:
    await put(node)
    await put(node, "web")
    await back_up(node, nics=NAT, security_groups=("db", "web"))
    archive = await exported(node)
    await node.apply(security_groups=("web",))
    await delete(node)
    await put(node, tenant="acme")
    for create in (
        lambda **fields: imported(node, archive, "imported", **fields),
        lambda **fields: backups.restore(node, new_name="restored", **fields),
    ):
        await refused(create(power=Power.RUNNING), Code.NOT_FOUND, "spec.security_groups")
        reply = await create()
        assert reply.vm.spec.security_groups == ("web",)
        assert any("no security group db" in text for text in reply.warnings)


async def test_an_interface_that_keeps_its_network_keeps_its_address_and_forwards(
    node: InProcessNode,
) -> None:
    kept, moved = (await back_up(node, nics=(FORWARDED, *NAT))).nics
    await backups.restore(node, replace=True, networks=("nat", "user"))
    assert node.vm("web1").spec.nics == (kept, NicSpec("user", moved.mac))


async def test_naming_the_network_releases_a_forward_that_is_in_use(node: InProcessNode) -> None:
    (original,) = (await back_up(node, nics=(FORWARDED,))).nics
    await node.apply(state=DesiredState.ABSENT)
    await node.wait("web1", WaitCondition.ABSENT)
    await node.apply("web2", image="tiny", nics=(FORWARDED,))
    last = await backups.restore(node, keep_identity=True, networks=("nat",))
    (nic,) = node.vm("web1").spec.nics
    assert (nic.mac, nic.forwards) == (original.mac, UNSET)
    assert any("already forwarded" in text for text in last.warnings)
