"""Returns a VM's disks and snapshots to their normal form after a migration, failed or not.

The migration normally takes these steps. If the migration could not, the VM's worker does.

A migration to a node with a replica of the VM sends only the changed blocks. It first *splits* the
disks: the changed blocks are kept in separate, temporary files. A rollback point is an internal
snapshot that preserves a replica while a migration writes into the replica's files.
"""

from __future__ import annotations

from contextlib import suppress

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.replica_gate import remove_replica
from blixard.replication.sending import chain_for

_log = structlog.get_logger(__name__)


async def restore_source(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Merge the VM's disks if they are split, and restore its snapshots.

    The caller must ensure that no proposal to give the VM to the migration's target can still be
    committed.
    """
    files = ports.files(vm.uuid)
    if await in_thread(files.split_files):
        # The split also stored the disks as a replica on this node. Remove that replica first,
        # because its files are hard links to the disks that the merge changes.
        if not vm.recovering:
            await remove_replica(ports, vm.uuid)
        await ports.backend.merge_changes(vm.uuid, str(files.directory))
        await delete_own_chain(ports, vm)
    await restore_snapshots(ports, vm)


async def restore_snapshots(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Restore the snapshot metadata that a live migration has removed from the hypervisor.

    A failure is only logged, because the guest does not need the snapshots. The VM's worker tries
    again.
    """
    files = ports.files(vm.uuid)
    if not await in_thread(files.snapshot_note.exists):
        return
    try:
        await ports.backend.restore_snapshots(vm.uuid, str(files.directory))
    except BlixardError as error:
        _log.error("failed to restore snapshots after a migration", vm=vm.name, error=error.message)


async def keep_replica(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Keep the replica's files as the VM's disks, after the VM has migrated onto that replica.

    A failure is only logged, because a rollback point only uses space. The VM's worker tries again.
    """
    files = ports.files(vm.uuid)
    if vm.recovering or not await in_thread(files.rollback_note.exists):
        return
    try:
        await remove_replica(ports, vm.uuid)
        await ports.backend.keep_replica(vm.uuid, str(files.directory))
    except BlixardError as error:
        _log.warning("failed to delete a rollback point", vm=vm.name, error=error.message)


async def finish_interrupted_work(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Merge the disks, restore the snapshots and delete the rollback points after a migration.

    :raises BlixardError: UNAVAILABLE while the disks are split. No other step is safe until then.
    """
    if not await in_thread(ports.files(vm.uuid).has_migration_files) or vm.deleting:
        return
    try:
        await restore_source(ports, vm)
    except BlixardError as error:
        # Carry out a forced stop despite the error. The next merge may then succeed, because the
        # disks of a stopped guest are merged without QEMU.
        if vm.stop_force and vm.power is Power.STOPPED:
            await ports.backend.destroy(vm.uuid)
        why = (
            f"failed to merge the disks after a migration attempt: {error.message}. If this "
            "persists, stop the VM with --force"
        )
        raise BlixardError(Code.UNAVAILABLE, why) from error
    await keep_replica(ports, vm)


async def delete_own_chain(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Delete the checkpoint (dirty bitmap) that a failed migration from this node left behind.

    If the migration had succeeded, the disks on this node would have become a replica at that
    checkpoint.
    """
    with suppress(BlixardError):  # An unused checkpoint only costs a dirty bitmap.
        await ports.backend.delete_chain(vm.uuid, chain_for(ports.node))
