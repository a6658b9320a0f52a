"""Checks whether damaged disks justify a failover."""

from __future__ import annotations

from blixard.model.replicated.records import VmRecord
from blixard.reconcile.vm.disk_checks import find_damage
from blixard.services.base.node_context import NodeContext
from blixard.state.vm.disk_damage import describe_damage, known_damage


async def describe_disk_damage(node_ctx: NodeContext, vm: VmRecord, *, power_off: bool) -> str:
    """Describe the damage to a local VM's disks; return '' if they are intact.

    :param power_off: power off a guest that still runs on a damaged disk.
    """
    files = node_ctx.disk_paths.disks(vm)
    disks = known_damage(vm) or await find_damage(node_ctx.hypervisor(), vm.uuid, files)
    if disks and power_off:
        await node_ctx.guest_ports().power_off(vm.uuid)
    return f"on {vm.node}, {describe_damage(disks)}" if disks else ""
