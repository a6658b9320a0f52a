"""The first step of a VM after a failover: promoting this node's replica to the VM's disks."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial

from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import ReportVm
from blixard.model.replicated.deleted_vms import purge_command
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_recovery import FinishRecovery
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.disk_checks import report_damage
from blixard.reconcile.vm.old_disk_return import put_old_disk_back
from blixard.reconcile.vm.takeover import take_over
from blixard.replication import unverified
from blixard.replication.index import ReplicaDamagedError
from blixard.replication.promotion import PromotionProgress
from blixard.state.cluster import ClusterState
from blixard.state.replication.old_disks import old_files_blocker
from blixard.state.tables.operations import leftover_operation
from blixard.state.vm.verification import describe_progress

PROGRESS_SECONDS = 3.0


def has_old_files(state: ClusterState, uuid: str, node: str) -> bool:
    """Return whether the VM's paths still hold files from when the VM was last on this node.

    After a migration, `MigrationLoop` removes those files. After a failover, `OldDiskLoop` moves
    them away.
    """
    vm = state.vms.get(uuid)
    if vm is None or vm.node != node:
        return False
    return bool(
        old_files_blocker(state, vm, node)
        or (vm.recovering and leftover_operation(state, uuid, node))
    )


async def wait_for_old_files(ports: ReconcilePorts, uuid: str) -> None:
    """Wait until `has_old_files` is false for the VM."""
    if has_old_files(ports.state(), uuid, ports.node):
        async for _ in ports.watch():
            if not has_old_files(ports.state(), uuid, ports.node):
                return


async def promote_to_disks(ports: ReconcilePorts, record: VmRecord) -> None:
    """Promote the replica and propose `FinishRecovery`. Idempotent.

    A VM on shared storage has no replica, so this node takes over the shared disks instead. A VM
    that returns to an old disk gets that disk's files.

    Promotion is attempted even for a VM that is being deleted, because its volumes outlive it.

    :raises BlixardError: if the replica is incomplete or damaged, or the disk is full.
    """
    assert record.recovery, "a failover is in progress"
    note, copy_at_ms = None, record.recovery.copy_at_ms
    try:
        if record.returning_to:
            await put_old_disk_back(ports, record)
        elif record.location.is_shared:
            await take_over(ports, record)
        else:
            async with ports.images.hold(record.image_sha256):
                copy_at_ms = await _promote_with_progress(ports, record)
            note = await in_thread(partial(unverified.read, ports.files(record.uuid)))
    except BlixardError as error:
        # Continuing would lose files that the retention must keep, unless the replica is damaged.
        retains = record.retention_seconds and not isinstance(error, ReplicaDamagedError)
        if retains or not record.deleting:
            action = "take the VM over" if record.location.is_shared else "promote the VM's replica"
            if record.returning_to:
                action = f"return to old disk {record.returning_to}"
            why = f"failed to {action}: {error.message}"
            if retains:
                why += f". To delete the VM permanently instead, run {purge_command(record)}"
            raise BlixardError(error.code, why) from error
    await report_damage(ports, record, ())  # the damaged disks stayed on the old node
    await ports.propose(
        FinishRecovery(
            uuid=record.uuid,
            epoch=record.permit_epoch,
            copy_at_ms=copy_at_ms,
            unverified_bytes=UNSET if note is None else note.total_bytes,
        )
    )


async def _promote_with_progress(ports: ReconcilePorts, record: VmRecord) -> int:
    """Promote the replica, show long steps in the VM's status, and return the checkpoint's time."""
    state, progress = ports.state(), PromotionProgress()
    volumes = {state.volumes[disk.volume].uuid: disk for disk in record.spec.disks}
    work = ports.replicas.promote(
        record,
        volumes,
        read_only={uuid for uuid, disk in volumes.items() if disk.read_only},
        may_verify_later=bool(record.spec.protect.copies),
        progress=progress,
        pool=ports.pools.paths.layout(record.location.pool),
    )
    task, reported = spawn(work, name="promotion", on_failure=lambda error: None), ""
    try:
        while True:
            await asyncio.wait([task], timeout=PROGRESS_SECONDS)
            if task.done():
                return task.result().recovery_point_ms(record.standby_on(ports.node))
            message = f"promoting the replica: {progress.step}"
            if progress.total_bytes:
                message += f": {describe_progress(progress.done_bytes, progress.total_bytes)}"
            if message != reported:
                with suppress(BlixardError):
                    report = replace(record.report, message=message)
                    await ports.propose(ReportVm(uuid=record.uuid, report=report))
                    reported = message
    finally:
        await cancel_and_wait(task)
