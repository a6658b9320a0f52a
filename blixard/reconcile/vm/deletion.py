"""The last step of a VM that is being deleted: removing or retaining its files."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Observation
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.layout import VmFiles, is_file
from blixard.hypervisor.host.nvram_tpm import write_or_remove
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import RemoveVm
from blixard.model.replicated.deleted_vms import RetainVm, purge_command
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.migration_files import keep_replica, restore_source
from blixard.reconcile.vm.pool_files import admit_deletion, admit_overwrite, disk_exists, remove_vm
from blixard.reconcile.vm.takeover import FailoverFiles
from blixard.replication import unverified
from blixard.state.pools.disks import disks_of, root_disk
from blixard.state.vm.retention import retained_snapshots

_STAT_BLOCK_BYTES = 512


async def finish_deletion(
    ports: ReconcilePorts, vm: VmRecord, observed: Observation | None
) -> None:
    """Remove the VM's domain, remove or retain its files, and report that. Safe to repeat."""
    if not (vm.retention_seconds and await _has_root_disk(ports, vm, observed)):
        await remove_vm(ports, vm, observed)
        await ports.propose(RemoveVm(uuid=vm.uuid))
        return
    await admit_deletion(ports, vm)
    try:
        size_bytes = await _retain_files(ports, vm, observed)
    except BlixardError as error:
        why = (
            f"failed to retain the VM's files: {error.message}. To delete them permanently "
            f"instead, run {purge_command(vm)}"
        )
        raise BlixardError(error.code, why) from error
    await ports.propose(RetainVm(uuid=vm.uuid, size_bytes=size_bytes))


async def _has_root_disk(ports: ReconcilePorts, vm: VmRecord, observed: Observation | None) -> bool:
    """Return False if the disk was never created, or if its pool was lost and has been deleted."""
    if vm.location.pool and vm.location.pool not in ports.state().pools:
        return False
    if observed is not None or vm.report.state not in {VmState.CREATING, VmState.FAILED}:
        return True
    await ports.pools.require([root_disk(vm)])
    return await disk_exists(ports, root_disk(vm))


async def _retain_files(ports: ReconcilePorts, vm: VmRecord, observed: Observation | None) -> int:
    """Remove the domain, leave the files ready for a new domain, and return their size."""
    state, backend, files = ports.state(), ports.backend, ports.pools.paths.files(vm)
    if observed is not None:
        await backend.destroy(vm.uuid)  # first, so that a hung pool cannot keep the guest running
    await ports.pools.require_own(
        disk for disk in disks_of(state, vm) if disk.location.pool in state.pools
    )
    # An interrupted migration can have left the newest data in temporary overlays.
    await restore_source(ports, vm)
    kept = {snapshot.name for snapshot in retained_snapshots(vm, state.level)}
    if observed is not None:
        await keep_replica(ports, vm)
        for snapshot in await backend.snapshots(vm.uuid):
            if snapshot.name not in kept:
                await admit_overwrite(ports, vm)
                await backend.snapshot_delete(vm.uuid, snapshot.name)
        if vm.location.is_shared:
            await FailoverFiles(ports).save(vm, vm.location.pool)
        else:
            await FailoverFiles(ports).try_save(vm)
    elif vm.is_recovered and vm.kept_snapshots and not kept:
        # A failover has brought the snapshots' metadata here, but no domain to delete them from.
        await in_thread(partial(write_or_remove, files.snapshot_note, b""))
    await backend.undefine_keeping_files(vm.uuid, str(files.directory))
    with file_errors("measuring the VM's files"):
        await in_thread(partial(unverified.remove, files))
        size_bytes = await in_thread(partial(_used_bytes, files))
    if not is_file(files.disk):
        size_bytes += await backend.storage(str(files.disk)).used_bytes(str(files.disk))
    return size_bytes


def _used_bytes(files: VmFiles) -> int:
    """Return the space that a VM's files use, counting hard links once. Blocks."""
    blocks = {}
    for path in (files.disk, *files.directory.glob("*")):
        with suppress(FileNotFoundError):
            stat = path.lstat()
            blocks[stat.st_dev, stat.st_ino] = stat.st_blocks
    return sum(blocks.values()) * _STAT_BLOCK_BYTES
