"""Gives a deleted VM that returns as itself the volumes that have survived its deletion. Pure.

Such a volume has newer data than any backup, and the name by which the guest and playbooks know it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DiskSpec
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.vm.volumes import is_reachable_from


def find(
    state: ClusterState,
    saved: Sequence[DiskSpec],
    uuids: Mapping[str, str],
    *,
    tenant: str,
    backup_at_ms: int,
) -> tuple[DiskSpec, ...]:
    """Return the disks of a backup whose volumes still exist, with their current sizes.

    :param uuids: the UUID of each volume in the backup, by name. A volume that was left out of the
        backup has none, and counts as the same volume if it had its name at that time.
    """
    return tuple(
        replace(disk, size_mib=volume.size_mib)
        for disk in saved
        if (volume := _intact_volume(state, disk.volume, tenant))
        if (
            volume.uuid == uuids.get(disk.volume)
            if disk.is_backed_up
            else volume.created_at_ms <= backup_at_ms
        )
    )


def require_attachable(state: ClusterState, disks: Sequence[DiskSpec], node: str) -> None:
    """Refuse a restore on `node` that could not attach all of these surviving volumes."""
    for disk in disks:
        if obstacle := _obstacle(state, state.volumes[disk.volume], node):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the VM's volume {disk.volume} still exists and is newer than the backup, but "
                f"{obstacle}. To get only the backup's data, restore a copy under a new name",
                field="name",
            )


def warnings(name: str, disks: Sequence[DiskSpec]) -> Iterator[str]:
    """Name the surviving volumes, which do not get the backup's data."""
    for disk in disks:
        text = f"volume {disk.volume} still exists, and is attached again with its current data"
        if disk.is_backed_up:
            text += (
                f", which is newer than the backup: for the backup's data, stop VM {name} and "
                "restore it again with --replace"
            )
        yield text


def namesake_warnings(
    state: ClusterState,
    name: str,
    saved: Sequence[DiskSpec],
    restored: Sequence[DiskSpec],
    tenant: str,
) -> Iterator[str]:
    """Offer each detached volume that has the name of a restored volume, but another UUID.

    It is the VM's own volume if a restore has replaced that volume since the backup. The state
    cannot tell that from an unrelated volume.
    """
    for old, new in zip(saved, restored, strict=True):
        if _intact_volume(state, old.volume, tenant) and not state.vm_by_volume(old.volume):
            yield (
                f"the existing volume {old.volume} may have newer data than the backup: to use it "
                f"instead, run 'blixard vm update {name} --remove-volume {new.volume} "
                f"--add-volume {old.volume}' while the VM is stopped"
            )


def _intact_volume(state: ClusterState, name: str, tenant: str) -> VolumeRecord | None:
    volume = state.volumes.get(name)
    if volume is None or volume.owner != tenant or volume.deleting or volume.report.lost:
        return None
    return volume


def _obstacle(state: ClusterState, volume: VolumeRecord, node: str) -> str:
    """Return why a VM on `node` cannot attach the volume and what to do, or ''."""
    if (other := state.vm_by_volume(volume.name)) is not None:
        if all(disk.volume != volume.name for disk in other.spec.disks):
            return f"the guest of VM {other.name} has not released it: wait, or stop that VM"
        return (
            f"is attached to VM {other.name}: detach it with 'blixard vm update {other.name} "
            f"--remove-volume {volume.name}'"
        )
    if volume.move or volume.location.target is not None:
        return "is being moved: wait until the move is complete"
    if is_reachable_from(state, volume, node):
        return ""
    if outage := unreachable_reason(state, volume.node):
        return f"{outage}: bring that node back, or remove it if its host is lost"
    return (
        f"is on node {volume.node}: restore the VM on that node, or first run 'blixard volume "
        f"move {volume.name} --node {node} --wait'"
    )
