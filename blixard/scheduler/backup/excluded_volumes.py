"""Decides what a restore does with the volumes that are left out of backups. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from blixard.model.disk_limits import exceeded_limit, without_own_limits
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DiskSpec, VmSpec
from blixard.scheduler.backup.restore_advice import lost_host_advice
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.vm.lost_disks import is_volume_lost


def spared_volumes(
    state: ClusterState, vm: VmRecord, saved: Sequence[DiskSpec], *, host_is_off: bool
) -> tuple[DiskSpec, ...]:
    """Return the VM's volumes that a restore in place leaves attached and unchanged.

    A volume is spared if it is left out of backups now, or was left out of this backup. A lost
    volume, and a volume on a host that is off, have no data that the restored VM could use.

    :param saved: the disks in the backup's spec.
    :raises BlixardError: if a blank volume would replace one that has survived the host.
    """
    without_data = {disk.volume for disk in saved if not disk.is_backed_up}
    spared = tuple(
        disk
        for disk in vm.spec.disks
        if disk.volume in without_data or not disk.is_backed_up
        if not is_volume_lost(state.volumes[disk.volume], vm)
    )
    if not host_is_off:
        return spared
    for disk in spared:
        if state.volumes[disk.volume].location.is_shared:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"volume {disk.volume} is left out of backups, and has survived in a shared pool: "
                f"{lost_host_advice(state, vm)}",
                field="replace",
            )
    return ()


def with_spared(
    restored: Sequence[DiskSpec], spared: Sequence[DiskSpec], saved: Sequence[DiskSpec]
) -> tuple[DiskSpec, ...]:
    """Return all disks of the restored VM. A spared volume keeps its position in the backup."""
    remaining, others = {disk.volume: disk for disk in spared}, iter(restored)
    disks = [remaining.pop(d.volume) if d.volume in remaining else next(others) for d in saved]
    return (*disks, *remaining.values())


def with_current_options(disk: DiskSpec, current: DiskSpec) -> DiskSpec:
    """Return a backup's disk with the policy of the disk that it replaces."""
    return replace(current, size_mib=disk.size_mib, read_only=disk.read_only, bus=disk.bus)


def with_usable_options(state: ClusterState, spec: VmSpec) -> tuple[VmSpec, tuple[str, ...]]:
    """Drop the options that the restored VM cannot have. Return the spec and any warnings."""
    plain = tuple(DiskSpec(d.volume, d.size_mib, d.read_only, d.bus) for d in spec.disks)
    if plain != spec.disks and not upgrade_is_finished(state):
        warning = (
            "the volumes lose their own options, because the cluster's upgrade is not finished: "
            "set them again afterwards"
        )
        return replace(spec, disks=plain), (warning,)
    if exceeded_limit(spec):
        warning = "the volumes lose their own I/O limits, which exceed the limits of the VM"
        return without_own_limits(spec), (warning,)
    return spec, ()


def warnings(
    saved: Sequence[DiskSpec], spared: Collection[DiskSpec], blank: Collection[str]
) -> Iterator[str]:
    """Name the volumes that do not get the backup's data."""
    with_data = {disk.volume for disk in saved if disk.is_backed_up}
    for name in blank:
        yield f"volume {name} was left out of the backup: the VM gets it blank"
    for disk in spared:
        if disk.volume in with_data:
            yield (
                f"volume {disk.volume} is now left out of backups, and keeps its current data: "
                "restore-disk restores its data from this backup"
            )
        else:
            yield f"volume {disk.volume} is not in the backup, and keeps its current data"
