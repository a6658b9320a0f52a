"""Checks the options of a VM's volumes, and warns about their effects. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.disk_limits import VM_FIELDS, exceeded_limit
from blixard.model.errors import BlixardError, Code
from blixard.model.ha import HaMode
from blixard.model.pool import stored_pool_name
from blixard.model.vm import DiskSpec, VmSpec
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import access_blocker


def requested_pool(state: ClusterState, spec: VmSpec, disk: DiskSpec) -> str:
    """Return the pool that a volume is to be in. By default, a new volume joins the root disk."""
    if disk.pool:
        return stored_pool_name(disk.pool)
    volume = state.volumes.get(disk.volume)
    return spec.pool if volume is None else volume.pool or ""


def check_pools(state: ClusterState, spec: VmSpec, *, node: str, tenant: str) -> None:
    """Check the pools that the volumes name. Another tenant's pool counts as missing."""
    for position, disk in enumerate(spec.disks):
        if not (name := stored_pool_name(disk.pool or "")):
            continue
        field, pool = f"spec.disks[{position}].pool", state.pools.get(name)
        if pool is None or (tenant and not pool.spec.admits(tenant)):
            message = f"there is no pool {name}: see 'blixard pool list'"
            raise BlixardError(Code.NOT_FOUND, message, field=field)
        if reason := access_blocker(state, [name], node):
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field=field)


def check_limits(spec: VmSpec) -> None:
    """Check that the volumes' own I/O limits leave a part of the VM's limits to the other disks."""
    if limit := exceeded_limit(spec):
        total = sum(getattr(disk, limit) or 0 for disk in spec.disks)
        field, unit = VM_FIELDS[limit], "IOPS" if limit == "limit_iops" else "MiB/s"
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the volumes' own limits take {total} of the VM's {getattr(spec, field)} {unit}, "
            f"which leaves nothing for its other disks: lower them, or raise {field}",
            field="spec.disks",
        )


def change_warnings(old: VmSpec, new: VmSpec) -> Iterator[str]:
    """Warn about each volume whose data a change stops protecting."""
    before = {disk.volume: disk for disk in old.disks}
    gets_ha = new.ha is HaMode.RESTART and old.ha is not HaMode.RESTART
    for disk in new.disks:
        if (earlier := before.get(disk.volume)) is None:
            continue
        if earlier.is_backed_up and not disk.is_backed_up:
            yield (
                f"new backups leave volume {disk.volume} out: if the volume is lost, a restore "
                "brings it back blank"
            )
        if new.protect.copies and not disk.is_replicated and (earlier.is_replicated or gets_ha):
            yield f"replicas leave volume {disk.volume} out: a failover brings it back blank"
