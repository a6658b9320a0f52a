"""The rule for reports of damaged disks, and queries for the recorded damage.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.disk_damage import DiskDamageRecord, ReportDiskDamage
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits
from blixard.state.vm.firmware_state import (
    firmware_losses,
)
from blixard.state.vm.rollbacks import rolled_back_disks
from blixard.state.vm.verification import corrupt_disks


def report(
    state: ClusterState, command: c.Command, body: ReportDiskDamage
) -> tuple[ClusterState, str]:
    """Record the damage that the VM's node found, if the node still has the run permit."""
    vm = permits.require_vm(state, body.uuid)
    if body.epoch != vm.permit_epoch:
        raise Refused(Code.CONFLICT, f"the run permit of VM {vm.name} has changed")
    return vm_table.put(state, replace(vm, disk_damage=body.disks or UNSET)), vm.uuid


def audit_fields(
    before: ClusterState, command: c.Command, body: ReportDiskDamage
) -> tuple[str, ...]:
    """Return the audit fields: the damaged disks."""
    names = (f"volume/{disk.volume}" if disk.volume else "root" for disk in body.disks)
    return (f"damaged={','.join(names) or 'none'}",)


def known_damage(vm: VmRecord) -> tuple[DiskDamageRecord, ...]:
    """Return the recorded damage to the disks that the VM has now, and its lost firmware state.

    A detached volume no longer counts, and neither do the disks that a failover is replacing.
    """
    if not (vm.disk_damage or vm.firmware_state or vm.rollback) or vm.recovering:
        return corrupt_disks(vm)
    attached = {"", *(disk.volume for disk in vm.spec.disks)}
    structural = (damage for damage in vm.disk_damage or () if damage.volume in attached)
    return (*structural, *rolled_back_disks(vm), *corrupt_disks(vm), *firmware_losses(vm))


def describe_damage(disks: Iterable[DiskDamageRecord]) -> str:
    """Return a description of the damage, or '' if there is none."""
    return "; ".join(f"{damage.disk} {damage.problem}" for damage in disks)


def describe_volume_damage(vm: VmRecord, volume: str) -> str:
    """Return a description of the damage to one volume of a VM, or '' if there is none."""
    return describe_damage(damage for damage in known_damage(vm) if damage.volume == volume)
