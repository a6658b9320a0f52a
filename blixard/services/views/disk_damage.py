"""Checks whether damaged disks justify a failover."""

from __future__ import annotations

from blixard.model.record import VmRecord
from blixard.reconcile.vm.disk_checks import disk_files, find_damage
from blixard.services.base.node_context import Core
from blixard.state.vm.disk_damage import described, known_damage


async def why_unusable(core: Core, vm: VmRecord, *, end_guest: bool) -> str:
    """Describe the damage to a local VM's disks; return '' if they are intact.

    :param end_guest: power off a guest that still runs on a damaged disk.
    """
    files = disk_files(core.state, vm, core.files.vm(vm.uuid).disk, core.files.volume)
    disks = known_damage(vm) or await find_damage(core.hypervisor(), vm.uuid, files)
    if disks and end_guest:
        await core.guest_ports().power_off(vm.uuid)
    return f"on {vm.node}, {described(disks)}" if disks else ""
