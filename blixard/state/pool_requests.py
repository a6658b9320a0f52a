"""Checks the pools that a command requests for a VM's root disk or for volumes.

The states before and after the command are compared, so one check covers every such command.
"""

from __future__ import annotations

from blixard.model.errors import Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.state.access import quotas
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools import disks
from blixard.state.pools.capabilities import pool_that_drops_snapshots
from blixard.state.pools.disks import StoredDisk
from blixard.state.replay_levels import SNAPSHOT_DISKS_LEVEL


def check(before: ClusterState, after: ClusterState, body: c.Body) -> None:
    """Refuse a command that puts a disk into a pool that cannot take the disk."""
    match body:
        case c.CreateVm() | c.ImportVm() | c.ChangeVm():
            vm = after.vms.get(body.uuid if isinstance(body, c.ChangeVm) else body.vm.uuid)
            if vm is None or not (vm.spec.pool or vm.root_location or vm.spec.disks):
                return  # The VM's only disk stays in the data directory.
            changed, field = disks.disks_of(after, vm), "spec.pool"
        case c.CreateVolume() | c.ChangeVolume():
            name = body.name if isinstance(body, c.ChangeVolume) else body.volume.name
            vm = after.vm_by_volume(name) if after.pools else None
            changed, field = [disks.volume_disk(after.volumes[name])], "pool"
        case _:
            return
    for disk in changed:
        old = disks.find_disk(before, disk.ref)
        if old is None or old.requested_pool != disk.requested_pool:
            _check_destination(after, disk, field)
            if old is not None and vm is not None and disk.requested_pool != disk.location.pool:
                _check_no_snapshots(after, vm, disk, field)
        if old != disk:
            _check_tenant(before, after, disk, field)
    if vm is not None and vm.spec.protect.copies:
        check_not_shared(after, vm, field)


def _check_destination(state: ClusterState, disk: StoredDisk, field: str) -> None:
    name = disk.requested_pool
    if not name:
        return
    if name not in state.pools or not state.pools[name].spec.admits(disk.tenant):
        message = f"there is no pool {name} for tenant {disk.tenant}: see 'blixard pool list'"
        raise Refused(Code.NOT_FOUND, message, field=field)
    if reason := disks.access_blocker(state, [name], disk.node):
        raise Refused(Code.FAILED_PRECONDITION, reason, field=field)
    if state.placement_rules.enforced and (reason := disks.space_blocker(state, name, disk.node)):
        raise Refused(Code.RESOURCE_EXHAUSTED, reason, field=field, reason=Reason.NODE_FULL)


def _check_no_snapshots(state: ClusterState, vm: VmRecord, disk: StoredDisk, field: str) -> None:
    if vm.kept_snapshots and (pool := pool_that_drops_snapshots(state, disk)):
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} has snapshots, which cannot move into or out of pool {pool}: delete the "
            "snapshots, or clone the VM",
            field=field,
        )
    if vm.kept_snapshots and state.level < SNAPSHOT_DISKS_LEVEL:
        names = ", ".join(snapshot.name for snapshot in vm.kept_snapshots)
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} has the snapshots {names}, which cannot move to another pool: delete "
            "them, or clone the VM into that pool",
            field=field,
        )


def _check_tenant(before: ClusterState, after: ClusterState, disk: StoredDisk, field: str) -> None:
    for name in sorted(disk.pools & set(after.pools)):
        if not after.pools[name].spec.admits(disk.tenant):
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"tenant {disk.tenant} may not use pool {name}: move {disk.description} first",
                field=field,
            )
        quotas.check_pool(before, after, name, disk.tenant, field)


def check_not_shared(state: ClusterState, vm: VmRecord, field: str) -> None:
    """Refuse a VM that has both replicas and a disk on a shared pool.

    A failover would have two sources for the disks: the replica and the pool.
    """
    for disk in disks.disks_of(state, vm) if state.pools else ():
        if shared := sorted(name for name in disk.pools if disks.is_shared(state, name)):
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"a VM with replicas cannot have {disk.description} on the shared pool "
                f"{shared[0]}: set protect.copies to 0, since a VM on shared pools fails over "
                "without a replica",
                field=field,
            )
