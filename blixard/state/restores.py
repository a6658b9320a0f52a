"""The rules for VMs that come back from a backup, and what the audit log says of backups."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.record import VmRecord, VmReport
from blixard.model.vm_backup_commands import NoteVmBackups, VmRestored
from blixard.state import clones, permits, vm_table
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

Step = tuple[ClusterState, str]


def why_not_replaced(state: ClusterState, vm: VmRecord) -> str:
    """Why a VM cannot get the disks of a backup as things are; '' where it can."""
    if reason := permits.why_busy(state, vm) or clones.why_left_alone(state, vm):
        return reason
    if vm.state not in clones.OFF or vm.clone_of is not UNSET:
        return f"VM {vm.name} is {vm.state}: it has to be stopped to get other disks"
    if vm.kept_snapshots:
        names = ", ".join(one.name for one in vm.kept_snapshots)
        return (
            f"VM {vm.name} has the snapshots {names}, which would go with its disks: delete them "
            "first, or restore it under another name"
        )
    return ""


def replaced(state: ClusterState, body: c.ImportVm) -> VmRecord | None:
    """The VM whose place a restored one takes."""
    how = body.vm.restoring
    return state.vms.get(body.vm.uuid) if how is not UNSET and how.revision else None


def without(state: ClusterState, vm: VmRecord, volumes: tuple[str, ...]) -> ClusterState:
    """The state without a VM, and without the volumes with these UUIDs."""
    kept = state.volumes
    for disk in vm.spec.disks:
        if kept[disk.volume].uuid in volumes:
            kept = kept.remove(disk.volume)
    return replace(vm_table.remove(state, vm), volumes=kept)


def make_way(state: ClusterState, body: c.ImportVm) -> ClusterState:
    """The state in which a restored VM is a new one. :raises Refused:"""
    how = body.vm.restoring
    if how is UNSET or not how.revision:
        return state
    old = replaced(state, body)
    if old is None or (old.revision, old.node) != (how.revision, body.vm.node):
        raise Refused(Code.CONFLICT, f"VM {body.vm.name} changed meanwhile")
    if reason := why_not_replaced(state, old):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="replace")
    return without(state, old, how.volumes)


def carried_on(state: ClusterState, old: VmRecord) -> ClusterState:
    """The state in which the VM that was just made is the old one: what is counted goes on.

    Its standby copies do not: they may be of another image, and are made anew.
    """
    new = state.vms[old.uuid]
    return vm_table.put(
        state,
        replace(
            new,
            revision=old.revision + 1,
            config_revision=old.config_revision + 1,
            power_generation=old.power_generation + 1,
            report=VmReport(power_generation=old.power_generation),
            created_at_ms=old.created_at_ms,
            platform=old.platform,
            epoch=old.epoch,
            home=old.home,
            recovery=old.recovery,
        ),
    )


def restored(state: ClusterState, command: c.Command, body: VmRestored) -> Step:
    """Take note that a VM has its files."""
    vm = permits.known(state, body.uuid)
    return vm_table.put(state, replace(vm, restoring=UNSET)), vm.uuid


def note(state: ClusterState, command: c.Command, body: NoteVmBackups) -> Step:
    """Nothing but a place in the log."""
    return state, body.name


def about(state: ClusterState, body: NoteVmBackups) -> str:
    """The VM, or the store."""
    return f"vm/{body.name}" if body.name else f"store/{body.store}"


def noted(before: ClusterState, command: c.Command, body: NoteVmBackups) -> tuple[str, ...]:
    """Which backups, and where."""
    return (body.action, f"store={body.store}", *(f"backup={one}" for one in body.backups))
