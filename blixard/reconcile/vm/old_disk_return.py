"""The first step of a VM that returns to an old disk: putting the disk's files back."""

from __future__ import annotations

from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.disks import old_disks
from blixard.hypervisor.host.layout import Layout, is_file
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_recovery import OldDiskRecord
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.ports import ReconcilePorts
from blixard.replication import unverified
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.disks import disks_of
from blixard.state.replication.old_disk_contents import shared_pools


async def put_old_disk_back(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Make the old disk's files the VM's disks. Safe to repeat until `FinishRecovery`.

    :raises BlixardError: FAILED_PRECONDITION if a file is missing.
    """
    # While the log is being replayed, the state can show a return that was completed long ago.
    # Repeating that return would delete the snapshots that the VM has taken since.
    await ports.read_index()
    state, key = ports.state(), vm.returning_to
    current = state.vms.get(vm.uuid)
    if current is None or (current.permit_epoch, current.returning_to) != (vm.permit_epoch, key):
        raise BlixardError(Code.CONFLICT, f"VM {vm.name} no longer returns to old disk {key}")
    if (old_disk := state.old_disks.get(key)) is None:
        raise BlixardError(Code.FAILED_PRECONDITION, f"the files of old disk {key} are gone")
    paths = ports.pools.paths
    layouts = await old_disk_layouts(ports, old_disk)
    files = paths.files(vm)
    returning = [d for d in disks_of(state, vm) if not (old_disk.is_root_only and d.ref.volume)]
    disks = [
        old_disks.ReturningDisk(paths.layout(disk.location.pool), disk.ref.uuid, disk.ref.volume)
        for disk in returning
        if is_file(paths.disk(disk))
    ]
    await ports.gate.admit(guest_data.old_disk(paths, old_disk, layouts), Cause.OVERWRITE)
    for disk in returning:
        if not is_file(path := str(paths.disk(disk))):
            kept = old_disks.kept_path(paths.disk_layout(disk.location.pool), key, disk.ref.volume)
            await ports.backend.storage(path).rename(str(kept), path)
    await in_thread(partial(old_disks.put_back, layouts, key, files, disks))
    await in_thread(partial(unverified.remove, files))
    await ports.backend.clear_history([str(disk.path) for disk in disks])


async def old_disk_layouts(ports: ReconcilePorts, old_disk: OldDiskRecord) -> list[Layout]:
    """Return the data directory, and the directory pools that hold files of an old disk.

    :raises BlixardError: UNAVAILABLE unless all of the old disk's pools respond.
    """
    paths = ports.pools.paths
    shared = sorted(set(shared_pools(paths.state, old_disk).values()))
    if reason := await ports.pools.blocker(shared):
        raise BlixardError(Code.UNAVAILABLE, reason)
    return [
        paths.data,
        *await ports.pools.require_local_layouts(old_disk.paths),
        *(paths.layout(pool) for pool in shared if capabilities_of(paths.state, pool).files),
    ]
