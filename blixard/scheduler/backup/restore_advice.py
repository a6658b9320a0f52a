"""Tells an operator how to restore a VM from a backup. Pure.

A disk that is still intact is newer than any backup, so the advised commands never replace it.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from itertools import count

from msgspec.structs import replace

from blixard.model.advice import Confirmation, advise
from blixard.model.live_copy import LiveCopyKind
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.disk_options import option_words
from blixard.model.tenant import DEFAULT
from blixard.model.vm import DiskSpec
from blixard.scheduler.recovery.vm_steps import restore_steps
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.placement.cordons import cordon_message
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.firmware_state import (
    FirmwareLoss,
)
from blixard.state.vm.lost_disks import lost_disks

_NAME_LENGTH_MAX = 63


def damaged_disks_advice(state: ClusterState, vm: VmRecord) -> str:
    """Return how to restore the VM's damaged disks, or '' if the VM has a replica instead."""
    damaged = {damage.volume for damage in known_damage(vm) if not isinstance(damage, FirmwareLoss)}
    if vm.has_copy or not damaged:
        return ""
    restore = f"vm backup restore {vm.name}"
    if vm.kept_snapshots:
        needed = "what you need from its snapshots" if vm.rollback else "its newer data"
        return (
            "snapshots prevent a restore in place. If the VM has a backup, "
            + _run([f"{restore} --name {copy_name(state, vm)}"])
            + f", and delete the damaged VM after you have saved {needed}"
        )
    commands, note = [f"vm stop {vm.name}"], ""
    if len(damaged) > len(vm.spec.disks) and all(disk.is_backed_up for disk in vm.spec.disks):
        commands += _unprotected(state, vm, vm.spec.disks, f"{restore} --replace")
    else:
        if volumes := damaged - {""}:
            commands += _swap_volumes(state, vm, volumes)
            note = " (the guest sees a restored volume under its new name)"
        if "" in damaged:
            commands += _unprotected(state, vm, (), f"{restore} --replace --keep-volumes")
    return f"if the VM has a backup, {cordon_wait(state, vm)}{_run(commands)}{note}"


def lost_disks_advice(state: ClusterState, vm: VmRecord) -> str:
    """Return how to restore the VM's lost disks, with the steps of ``restore-vms``."""
    lost = lost_disks(vm)
    steps = restore_steps(vm.spec, "" in lost, tuple(filter(None, lost)))
    excluded = {disk.volume for disk in vm.spec.disks if not disk.is_backed_up}
    commands = [
        f"vm recreate-disk {vm.name} --volume {name}"
        if name in excluded
        else f"vm backup restore-disk {vm.name} --disk {name} --to {name}"
        for name in steps.volumes
    ]
    if excluded.issuperset(lost):
        return f"{_run(commands)} for a blank disk, because backups leave the lost data out"
    if steps.replaces_vm:
        option = " --keep-volumes" if steps.keeps_volumes else ""
        commands.append(f"vm backup restore {vm.name} --replace{option}")
    return f"if the VM has a backup, {cordon_wait(state, vm)}{_run(commands)}"


def backup_advice(state: ClusterState, vm: VmRecord, *, host_is_off: bool) -> str:
    """Return the restore that ``blixard status`` advises for a VM without a replica."""
    if host_is_off:
        return f"if the VM has a backup, {lost_host_advice(state, vm)}"
    if lost_disks(vm):
        return lost_disks_advice(state, vm)
    return damaged_disks_advice(state, vm) or "see 'blixard status' for a remedy"


def cordon_wait(state: ClusterState, vm: VmRecord) -> str:
    """Return the words that precede a restore in place, which a cordoned node refuses, or ''."""
    return f"wait until node {vm.node} is uncordoned, then " if vm.node in state.cordons else ""


def lost_host_advice(state: ClusterState, vm: VmRecord) -> str:
    """Return how to restore, on another node, a VM whose root disk is lost with its host."""
    restore = f"vm backup restore {restore_arguments(vm)} --replace"
    # By default, the node that receives the request restores the VM, even if it is cordoned.
    reachable = sorted(node for node in state.nodes if not unreachable_since(state, node))
    usable = [node for node in reachable if not cordon_message(state, node, vm.name)]
    if usable and usable != reachable:
        restore += f" --node {usable[0]}"
    wait = "wait until a node is uncordoned, then " if reachable and not usable else ""
    shared = {
        disk.volume
        for disk in vm.spec.disks
        if (volume := state.volumes.get(disk.volume)) and volume.location.is_shared
    }
    local = [disk for disk in vm.spec.disks if disk.volume not in shared]
    if not shared:
        restore += " --start"
        return wait + _run(_unprotected(state, vm, local, restore), takeover=restore)
    commands = [
        f"{_attach_only(vm, local)} --no-wait",
        *_unprotected(state, vm, local, restore),
        _attach_only(vm, vm.spec.disks),
        f"vm start {vm.name}",
    ]
    return f"{wait}{_run(commands, takeover=restore)}. These steps keep the volumes on shared pools"


def restore_arguments(vm: VmRecord) -> str:
    """Return the arguments of ``vm backup restore`` that select the VM and its backup.

    During a live restore from another VM's backup, the VM has no backup of that data itself.
    """
    if vm.live_copy and vm.live_copy.status.kind is LiveCopyKind.RESTORE:
        source = vm.live_copy.parameters
        if source.get("uuid", vm.uuid) != vm.uuid:
            backup = f"{source['name']} {source['backup']} --store {source['store']}"
            return f"{backup} --name {vm.name} --tenant {vm.owner}"
    return vm.name


def copy_name(state: ClusterState, vm: VmRecord) -> str:
    """Return an unused name for a restored copy of the VM."""
    return next(name for name in _restored_names(vm.name) if state.vm(name) is None)


def _restored_names(original: str) -> Iterable[str]:
    for number in count(1):
        suffix = "-restored" if number == 1 else f"-restored{number}"
        yield original[: _NAME_LENGTH_MAX - len(suffix)] + suffix


def _swap_volumes(state: ClusterState, vm: VmRecord, damaged: Container[str]) -> list[str]:
    """Return the commands that attach restored volumes. The damaged volumes are only detached."""
    commands, new_names = [], dict[str, str]()
    for disk in (disk for disk in vm.spec.disks if disk.volume in damaged):
        name = disk.volume
        unused = (new for new in _restored_names(name) if new not in state.volumes)
        new_names[name] = next(new for new in unused if new not in new_names.values())
        pool = volume.location.pool if (volume := state.volumes.get(name)) else ""
        restore = f"vm backup restore-disk {vm.name} --disk {name} --to {new_names[name]}"
        if not disk.is_backed_up:
            restore = f"volume create {new_names[name]} --size {disk.size_mib}MiB"
            restore += "" if vm.owner == DEFAULT else f" --tenant {vm.owner}"
        commands.append(f"{restore} --pool {pool}" if pool else restore)
    disks = (replace(d, volume=new_names.get(d.volume, d.volume)) for d in vm.spec.disks)
    return [*commands, _attach_only(vm, disks)]


def _attach_only(vm: VmRecord, disks: Iterable[DiskSpec]) -> str:
    options = " ".join(f"--volume {','.join((d.volume, *option_words(d)))}" for d in disks)
    return f"vm update {vm.name} {options or '--no-volumes'}"


def _unprotected(
    state: ClusterState, vm: VmRecord, replaced: Iterable[DiskSpec], restore: str
) -> list[str]:
    """Return `restore`, between commands that suspend the deletion protection which forbids it."""
    updates = [f"vm update {vm.name} --no-wait"] if vm.spec.deletion_protection else []
    updates += (
        f"volume update {volume.name}"
        for disk in replaced
        if (volume := state.volumes.get(disk.volume)) and volume.deletion_protection
    )
    return [
        *(f"{update} --no-deletion-protection" for update in updates),
        restore,
        *(f"{update} --deletion-protection" for update in updates),
    ]


def _run(commands: Sequence[str], *, takeover: str = "") -> str:
    """Join the commands. `takeover` is the one that takes the VM from a host that is off."""
    *first, last = (
        advise(command, Confirmation.HOST_IS_OFF if command == takeover else None)
        for command in commands
    )
    return f"run {', '.join(first)} and {last}" if first else f"run {last}"
