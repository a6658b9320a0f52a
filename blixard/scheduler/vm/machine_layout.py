"""Decides how much of a saved machine layout a restored, imported or cloned VM keeps. Pure."""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.machine_layout import (
    MachineLayout,
    merged,
    with_new_macs,
    with_new_volumes,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmSpec
from blixard.scheduler.placement.platform import platform_blocker
from blixard.state.cluster import ClusterState


def usable_layout(
    state: ClusterState, saved: MachineLayout | None
) -> tuple[MachineLayout | UnsetType, tuple[str, ...]]:
    """Return the part of a layout that the cluster can provide, and warnings about the rest.

    The layout may come from an archive that a user has edited.
    """
    if saved is None:
        return UNSET, ()
    consequence = "so the guest's interfaces and disks may get other names"
    layout = merged(saved)
    warnings = [] if layout == saved else [f"some device addresses are invalid, {consequence}"]
    # The VM must be able to migrate to every node to which a new VM could.
    current, nodes = state.platform, [node for node in state.nodes.values() if node.offer]
    nodes = [node for node in nodes if current and not platform_blocker(current, node)] or nodes
    if layout.machine and not (nodes and all(layout.machine in node.machines for node in nodes)):
        warnings.append("the guest gets another machine type, because some nodes lack its own")
        layout = replace(layout, machine="")
    former = state.platforms.get(layout.platform)
    if (
        former is None
        or former.machine != layout.machine
        or any(platform_blocker(former, node) for node in nodes)
    ):
        layout = replace(layout, platform=0)
    return layout, tuple(warnings)


def restored_layout(
    layout: MachineLayout, saved: VmSpec, restored: VmSpec, same_vm: VmRecord | None
) -> MachineLayout:
    """Return a backup's layout for the MAC addresses and volume names of the restored spec.

    :param same_vm: the VM of which the backup was taken, if the restore replaces it. That VM can
        keep interfaces and volumes that the backup lacks.
    """
    disks = zip(saved.disks, restored.disks, strict=True)
    layout = with_new_volumes(layout, {old.volume: new.volume for old, new in disks})
    if same_vm is None:
        return with_new_macs(layout, saved.nics, restored.nics)
    return merged(layout, replace(same_vm.layout or layout, buses=()))
