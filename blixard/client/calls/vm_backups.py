"""Backups of VMs.

`store` is a name of the nodes' setting backup.stores; it may be empty where there is only one.
`node` opens the store; empty: that of the VM where it answers, else the one that is called.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing

from blixard.client.calls.base import Calls, present
from blixard.client.upload import Progress
from blixard.model import requests as r
from blixard.model.vm import Power, Vm
from blixard.model.vm_backup import VmBackup

PAGE_SIZE = 1000
FREEING_SECONDS = 24 * 3600.0
"""To free room in a large store takes long."""


class VmBackupCalls(Calls):
    """A group of AsyncClient's calls."""

    async def backup_vm(
        self, name: str, *, store: str = "", full: bool = False, progress: Progress | None = None
    ) -> VmBackup:
        """Back a VM up, whether it runs or not; returns when the backup is whole.

        `full` reads all of its disks, and not only what changed since its last backup.
        """
        request, backup = r.BackupVmRequest(name=name, store=store, full=full), None
        async with aclosing(self._items(request, r.BackupVmProgress)) as items:
            async for item in items:
                backup = item.backup or backup
                if progress is not None:
                    progress(item.done_bytes, item.total_bytes)
        return present(backup, "backup")

    async def vm_backups(
        self, name: str = "", *, store: str = "", node: str = "", tenant: str = ""
    ) -> tuple[VmBackup, ...]:
        """The backups of a VM, which may be gone, or of all; oldest first."""
        found: list[VmBackup] = []
        token = ""
        while True:
            request = r.ListVmBackupsRequest(name, store, node, tenant, PAGE_SIZE, token)
            reply = await self._ask(request, r.ListVmBackupsReply)
            found += reply.backups
            if not (token := reply.next_page_token):
                return tuple(found)

    async def verify_vm_backups(
        self, name: str = "", backups: Sequence[str] = (), *, store: str = "", node: str = ""
    ) -> AsyncGenerator[r.VerifyVmBackupsProgress, None]:
        """Read the backups with these ids, or all of a VM, or all.

        An item with `backup` is the verdict on that one: `problem` is empty where it is whole.
        """
        request = r.VerifyVmBackupsRequest(name, tuple(backups), store, node)
        async with aclosing(self._items(request, r.VerifyVmBackupsProgress)) as items:
            async for item in items:
                yield item

    async def delete_vm_backups(
        self, backups: Sequence[str] = (), *, name: str = "", store: str = "", node: str = ""
    ) -> r.DeleteVmBackupsReply:
        """Delete those with these ids that are there, and free the room that no backup needs."""
        request = r.DeleteVmBackupsRequest(name, tuple(backups), store, node)
        return await self._ask(request, r.DeleteVmBackupsReply, within=FREEING_SECONDS)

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
        without_user_data: bool = False,
        networks: Sequence[str] = (),
        power: Power | None = None,
        tenant: str = "",
        dry_run: bool = False,
        host_is_off: bool = False,
        from_node: str = "",
        new_labels: Mapping[str, str] | None = None,
        drop_labels: Sequence[str] = (),
        progress: Progress | None = None,
        on_backup: Callable[[str], None] | None = None,
    ) -> Vm:
        """Make a VM from a backup of `name`: the one with that id, or the newest.

        It is a new VM, called `new_name` or as before; `keep_identity` gives it the old UUID, MACs
        and addresses. With `replace`, a VM of that name which is off gets the disks and the
        definition instead. `wait_vm` tells when it is made. `on_backup` is called with the id of
        the backup that was used. The VM gets the backup's labels without the keys in `drop_labels`
        (``*``: all), plus `new_labels`.

        :param host_is_off: with `replace`: the VM's host is off, and the VM comes back on `node`.
        :param from_node: the node of that host; a VM that is on another one is not replaced.
        """
        request = r.RestoreVmRequest(
            name=name,
            backup=backup,
            store=store,
            node=node,
            new_name=new_name,
            replace=replace,
            keep_identity=keep_identity,
            without_user_data=without_user_data,
            networks=tuple(networks),
            power=power,
            tenant=tenant,
            dry_run=dry_run,
            host_is_off=host_is_off,
            from_node=from_node,
            new_labels=dict(new_labels or {}),
            drop_labels=tuple(drop_labels),
        )
        vm = None
        async with aclosing(self._items(request, r.RestoreVmProgress)) as items:
            async for item in items:
                vm = item.vm or vm
                if on_backup is not None and item.backup:
                    on_backup(item.backup)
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
        progress: Progress | None = None,
    ) -> r.RestoreVmDiskProgress:
        """Restore one disk of a backup of `name` into the new volume `volume`.

        `disk` is a volume in the backup; by default the root disk. The result has the new
        volume and the id of the backup.
        """
        request = r.RestoreVmDiskRequest(name, backup, store, node, disk, volume, tenant, dry_run)
        last = None
        async with aclosing(self._items(request, r.RestoreVmDiskProgress)) as items:
            async for item in items:
                last = item if item.volume is not None else last
                if progress is not None and item.total_bytes:
                    progress(item.done_bytes, item.total_bytes)
        return present(last, "volume")

    async def vm_backup_stores(self, *, node: str = "") -> r.ListVmBackupStoresReply:
        """The stores of a node's settings, and how each is."""
        return await self._ask(r.ListVmBackupStoresRequest(node=node), r.ListVmBackupStoresReply)

    async def init_vm_backup_store(
        self, store: str = "", *, node: str = ""
    ) -> r.InitVmBackupStoreReply:
        """Make a directory of a node's settings a store, unless it is one."""
        request = r.InitVmBackupStoreRequest(store=store, node=node)
        return await self._ask(request, r.InitVmBackupStoreReply)
