"""Client methods for VM backups.

`store` is a name from the nodes' setting backup.stores, and may be empty if there is only one
store. `node` is the node that opens the store. `node` defaults to the VM's node if that node is
reachable, and otherwise to the connected node.
"""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace as replace_fields

from blixard.aiokit.blocking import in_thread
from blixard.client.calls.base import Calls, present
from blixard.client.download import FileTarget
from blixard.client.upload import Progress
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import Operation
from blixard.model.vm import Power, Vm
from blixard.model.vm_backup import VmBackup, oldest_first

PAGE_SIZE = 1000
ROUTING_SECONDS = 60.0
"""The time that a list of recovery points may take besides its search of the stores."""
FREEING_SECONDS = 24 * 3600.0
"""Time limit for deleting backups. Freeing space in a large store is slow."""
BROWSING_SECONDS = 660.0
"""Time limit for listing a directory in a backup. The node's own limit is ten minutes."""
_PROGRESS: Mapping[type, Any] = {
    r.BackupVmRequest: r.BackupVmProgress,
    r.RestoreVmRequest: r.RestoreVmProgress,
    r.RestoreVmDiskRequest: r.RestoreVmDiskProgress,
}


class VmBackupCalls(Calls):
    """AsyncClient's methods for VM backups."""

    async def backup_vm(
        self, name: str, *, store: str = "", full: bool = False, progress: Progress | None = None
    ) -> VmBackup:
        """Back up a running or stopped VM, and wait until the backup is complete.

        `full` reads all blocks of the disks, instead of only the changes since the last backup.
        """
        request, backup = r.BackupVmRequest(name=name, store=store, full=full), None
        async with aclosing(self._stream_items(request, r.BackupVmProgress)) as items:
            async for item in items:
                backup = item.backup or backup
                if progress is not None:
                    progress(item.done_bytes, item.total_bytes)
        return present(backup, "backup")

    async def start_backup_operation(
        self, request: r.BackupVmRequest | r.RestoreVmRequest | r.RestoreVmDiskRequest
    ) -> Operation:
        """Start a backup or a restore that continues without this client, and return its operation.

        Use `wait_operation`, `follow_operation` or `cancel_operation` afterwards.

        :raises BlixardError: if the request is refused, is a dry run, or was completed earlier.
        """
        items = self._stream_items(replace_fields(request, detach=True), _PROGRESS[type(request)])
        operation_id = ""
        async with aclosing(items):
            async for item in items:
                if operation_id := item.operation:
                    break
        if not operation_id:
            raise BlixardError(Code.FAILED_PRECONDITION, "the request started no operation")
        reply = await self._unary(r.GetOperationRequest(id=operation_id), r.OperationReply)
        return present(reply.operation, "operation")

    async def drill_vm_backup(
        self,
        name: str,
        *,
        backup: str = "",
        console_text: str = "",
        command: Sequence[str] = (),
        timeout_seconds: int = 0,
        store: str = "",
        node: str = "",
        pool: str = "",
        dry_run: bool = False,
    ) -> Operation:
        """Start a restore drill of a backup of `name`, by default of its newest backup.

        Use `wait_operation` for the result: the operation completes if the drill passes.

        :param console_text: a text that the guest must print on its serial console. By default, the
            guest must start its guest agent instead.
        :param command: a program and its arguments, which must exit with code 0 in the guest.
        :param timeout_seconds: the limit for the boot, and separately for the command; 0 means 300.
        :param dry_run: only check the request, and return an operation without an ID.
        """
        request = r.DrillVmBackupRequest(
            name, backup, store, node, console_text, tuple(command), timeout_seconds, pool, dry_run
        )
        reply = await self._unary(request, r.OperationReply, timeout_seconds=BROWSING_SECONDS)
        return present(reply.operation, "operation")

    async def vm_backups(
        self, name: str = "", *, store: str = "", node: str = "", tenant: str = ""
    ) -> tuple[VmBackup, ...]:
        """List the backups of an existing or deleted VM, or of all VMs, oldest first."""
        backups: list[VmBackup] = []
        token = ""
        while True:
            request = r.ListVmBackupsRequest(name, store, node, tenant, PAGE_SIZE, token)
            reply = await self._unary(request, r.ListVmBackupsReply)
            backups += reply.backups
            if not (token := reply.next_page_token):
                return tuple(oldest_first(backups))

    async def list_recovery_points(
        self, name: str, *, node: str = "", timeout_seconds: int = 0
    ) -> r.ListRecoveryPointsReply:
        """List a VM's disks, replicas, old disks, backups and off-site backups, best first.

        :param timeout_seconds: how long the node waits for its stores and buckets; 0 means 5 s.
        """
        request = r.ListRecoveryPointsRequest(name, node, timeout_seconds)
        return await self._unary(
            request, r.ListRecoveryPointsReply, timeout_seconds=timeout_seconds + ROUTING_SECONDS
        )

    async def verify_vm_backups(
        self, name: str = "", backups: Sequence[str] = (), *, store: str = "", node: str = ""
    ) -> AsyncGenerator[r.VerifyVmBackupsProgress, None]:
        """Verify the given backups, all backups of a VM, or all backups, and stream the results.

        An item whose `backup` is set is the result for that backup, and an empty `problem` means
        that the backup is intact. The other items only report progress.
        """
        request = r.VerifyVmBackupsRequest(name, tuple(backups), store, node)
        async with aclosing(self._stream_items(request, r.VerifyVmBackupsProgress)) as items:
            async for item in items:
                yield item

    async def delete_vm_backups(
        self,
        backups: Sequence[str] = (),
        *,
        name: str = "",
        store: str = "",
        node: str = "",
        data_lost: bool = False,
        release: bool = False,
    ) -> r.DeleteVmBackupsReply:
        """Delete backups by ID, and free the space that no backup needs.

        IDs that do not exist are ignored.

        :param data_lost: also delete the best reachable recovery point of an existing VM.
        :param release: let the object lock of a backup end, after which the backup is deleted.
        """
        request = r.DeleteVmBackupsRequest(name, tuple(backups), store, node, data_lost, release)
        return await self._unary(request, r.DeleteVmBackupsReply, timeout_seconds=FREEING_SECONDS)

    async def cancel_live_copy(
        self, name: str, *, discard_writes: bool = False, dry_run: bool = False
    ) -> r.CancelLiveCopyReply:
        """Cancel a VM's live restore or live import. The reply's warning says what is discarded.

        :param discard_writes: confirms the loss of what the guest has written since the copy began.
        """
        request = r.CancelLiveCopyRequest(name, discard_writes=discard_writes, dry_run=dry_run)
        return await self._unary(request, r.CancelLiveCopyReply)

    async def restore_vm(
        self,
        name: str,
        *,
        backup: str = "",
        store: str = "",
        node: str = "",
        new_name: str = "",
        replace: bool = False,
        keep_identity: bool = False,
        new_identity: bool = False,
        keep_volumes: bool = False,
        discard_disks: bool = False,
        live: bool = False,
        without_user_data: bool = False,
        networks: Sequence[str] = (),
        power: Power | None = None,
        tenant: str = "",
        dry_run: bool = False,
        host_is_off: bool = False,
        from_node: str = "",
        new_labels: Mapping[str, str] | None = None,
        drop_labels: Sequence[str] = (),
        labels_from_backup: bool = False,
        pool: str = "",
        progress: Progress | None = None,
        on_backup: Callable[[str], None] | None = None,
        on_selection: Callable[[str], None] | None = None,
    ) -> Vm:
        """Restore the VM `name` from a backup, by default its newest good backup.

        A deleted VM of this cluster returns as itself under its own name, and a VM with a
        `new_name` is a copy. `keep_identity` and `new_identity` override that choice. With
        `replace`, the backup's disks and hardware instead overwrite the existing VM of that name,
        which must be stopped. Use `wait_vm` to wait until the VM is ready. `on_backup` is called
        with the ID of the backup that was used and, without `backup`, `on_selection` with the
        reason for the choice, unless a warning gives that reason.

        A copy starts without labels, and a replaced VM with its own, unless `labels_from_backup` is
        set. `drop_labels` names the labels to omit, or ``*`` for all. `new_labels` are then added.

        :param discard_disks: delete the replaced disks, instead of keeping them as an old disk.
        :param live: start the VM at once, and return while its disks are still being copied.
        :param pool: the storage pool for all disks.
        :param host_is_off: with `replace`, confirms that the VM's host is powered off. The VM is
            then restored on `node`.
        :param from_node: the node whose host is off. The call fails if the VM is on a different
            node.
        """
        request = r.RestoreVmRequest(
            name=name,
            backup=backup,
            store=store,
            node=node,
            new_name=new_name,
            replace=replace,
            keep_identity=keep_identity,
            new_identity=new_identity,
            labels_from_backup=labels_from_backup,
            keep_volumes=keep_volumes,
            discard_disks=discard_disks,
            live=live,
            without_user_data=without_user_data,
            networks=tuple(networks),
            pool=pool,
            power=power,
            tenant=tenant,
            dry_run=dry_run,
            host_is_off=host_is_off,
            from_node=from_node,
            new_labels=dict(new_labels or {}),
            drop_labels=tuple(drop_labels),
        )
        vm = None
        async with aclosing(self._stream_items(request, r.RestoreVmProgress)) as items:
            async for item in items:
                vm = item.vm or vm
                if on_backup is not None and item.backup:
                    on_backup(item.backup)
                if on_selection is not None and item.selection not in {"", *item.warnings}:
                    on_selection(item.selection)
                if progress is not None and item.total_bytes:
                    progress(item.done_bytes, item.total_bytes)
        return present(vm, "VM")

    async def restore_vm_disk(
        self,
        name: str,
        volume: str,
        *,
        disk: str = "",
        backup: str = "",
        store: str = "",
        node: str = "",
        tenant: str = "",
        dry_run: bool = False,
        pool: str = "",
        progress: Progress | None = None,
    ) -> r.RestoreVmDiskProgress:
        """Restore one disk of a backup of `name` into the new volume `volume`.

        `disk` names a volume in the backup; empty selects the root disk. The result has the new
        volume and the ID of the backup.
        """
        request = r.RestoreVmDiskRequest(
            name, backup, store, node, disk, volume, tenant, dry_run, pool
        )
        last = None
        async with aclosing(self._stream_items(request, r.RestoreVmDiskProgress)) as items:
            async for item in items:
                last = item if item.volume is not None else last
                if progress is not None and item.total_bytes:
                    progress(item.done_bytes, item.total_bytes)
        return present(last, "volume")

    async def restore_vm_firmware(
        self, name: str, *, backup: str = "", store: str = "", dry_run: bool = False
    ) -> r.RestoreVmDiskProgress:
        """Restore a VM's lost TPM state or UEFI variables from a backup, and keep its disks.

        The result has the ID of the backup, which is empty if nothing is lost.
        """
        request = r.RestoreVmDiskRequest(name, backup, store, dry_run=dry_run, firmware_state=True)
        last = None
        async with aclosing(self._stream_items(request, r.RestoreVmDiskProgress)) as items:
            async for item in items:
                last = item
        return present(last, "result")

    async def browse_vm_backup(
        self,
        name: str,
        path: str = "/",
        *,
        backup: str = "",
        disk: str = "",
        partition: int = 0,
        store: str = "",
        node: str = "",
    ) -> r.BrowseVmBackupReply:
        """List a directory in a backup of `name`, by default in its newest good backup.

        `disk` names a volume in the backup; empty selects the root disk. `partition` 0 selects the
        largest partition, and `path` is absolute within the partition.
        """
        request = r.BrowseVmBackupRequest(name, backup, store, node, disk, partition, path)
        return await self._unary(request, r.BrowseVmBackupReply, timeout_seconds=BROWSING_SECONDS)

    async def restore_vm_file(
        self,
        name: str,
        path: str,
        target: str | os.PathLike[str],
        *,
        backup: str = "",
        disk: str = "",
        partition: int = 0,
        store: str = "",
        node: str = "",
        overwrite: bool = False,
        progress: Progress | None = None,
    ) -> r.VmBackupFilePart:
        """Copy a file from a backup of `name` to the local file `target`.

        A directory is written as a tar archive. The other arguments are as in `browse_vm_backup`.
        `target` has mode 0600, and appears only after it is complete and verified. The result has
        the backup's ID, the file's description and the SHA-256 of `target`.
        """
        request = r.ReadVmBackupFileRequest(name, backup, store, node, disk, partition, path)
        local = await in_thread(
            lambda: FileTarget(Path(target), overwrite=overwrite, mode=0o600),
            undo=FileTarget.discard,
        )
        try:
            first = last = r.VmBackupFilePart()
            async with aclosing(self._stream_items(request, r.VmBackupFilePart)) as parts:
                async for last in parts:
                    first = first if last.file is None else last
                    await in_thread(partial(local.write, 0, last.data))
                    if progress is not None and first.file is not None:
                        progress(local.size, first.file.size_bytes)
            if not last.sha256:
                message = "the file was truncated in transit: restore it again"
                raise BlixardError(Code.INTERNAL, message)
            await in_thread(lambda: local.finish(last.sha256, doubt="restore it again"))
        finally:
            await in_thread(local.discard)
        return replace_fields(last, backup=first.backup, file=first.file)

    async def backup_jobs(self, name: str = "", *, node: str = "") -> r.ListBackupJobsReply:
        """List the running backups and restores, optionally of one VM or on one node."""
        request = r.ListBackupJobsRequest(name=name, node=node)
        return await self._unary(request, r.ListBackupJobsReply)

    async def vm_backup_stores(
        self, *, node: str = "", with_buckets: bool = False
    ) -> r.ListVmBackupStoresReply:
        """List the backup stores that a node is configured with, and their status.

        :param with_buckets: also list the S3 buckets for off-site copies.
        """
        request = r.ListVmBackupStoresRequest(node=node, with_buckets=with_buckets)
        return await self._unary(request, r.ListVmBackupStoresReply)

    async def init_vm_backup_store(
        self, store: str = "", *, node: str = "", take_over: bool = False
    ) -> r.InitVmBackupStoreReply:
        """Initialize a configured directory as a backup store, unless it already is one.

        :param take_over: take the stores and buckets back from a recovered site of this cluster.
        """
        request = r.InitVmBackupStoreRequest(store=store, node=node, take_over=take_over)
        return await self._unary(request, r.InitVmBackupStoreReply)
