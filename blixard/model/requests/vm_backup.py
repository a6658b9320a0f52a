"""Requests and replies about backups of VMs.

`store` is a name of the setting backup.stores; it may be empty where there is only one. `node` is
the one that opens the store; empty: that of the VM `name` where it answers, else the one asked.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.vm import Power, Vm
from blixard.model.vm_backup import VmBackup, VmBackupStore
from blixard.model.volume import Volume


class BackupVmRequest(Value, frozen=True):
    """`full` reads all of the disks, and not only what changed since the last backup."""

    name: str = ""
    store: str = ""
    full: bool = False


class BackupVmProgress(Value, frozen=True):
    """The last item has the backup. `moved_to`: the VM went to that node, where it goes on."""

    done_bytes: int = 0
    total_bytes: int = 0
    backup: VmBackup | None = None
    warnings: tuple[str, ...] = ()
    moved_to: str = ""


class ListVmBackupsRequest(Value, frozen=True):
    """`name`: those taken under that name, and those of the VM that has it now; empty: all."""

    name: str = ""
    store: str = ""
    node: str = ""
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListVmBackupsReply(Value, frozen=True):
    """Oldest first. `warnings` name those that cannot be read.

    `cluster_id` is the answering cluster's. `default_backup` is the ID that RestoreVm with
    `replace` takes for the requested name if it is given no ID; empty if it would refuse.
    """

    backups: tuple[VmBackup, ...] = ()
    next_page_token: str = ""
    warnings: tuple[str, ...] = ()
    cluster_id: str = ""
    default_backup: str = ""


class VerifyVmBackupsRequest(Value, frozen=True):
    """`backups` are ids; none: all of the VM `name` or, without one, all that the caller sees."""

    name: str = ""
    backups: tuple[str, ...] = ()
    store: str = ""
    node: str = ""


class VerifyVmBackupsProgress(Value, frozen=True):
    """An item with `backup` is the verdict on that one: `problem` is '' where it is whole."""

    done_bytes: int = 0
    backup: VmBackup | None = None
    problem: str = ""


class DeleteVmBackupsRequest(Value, frozen=True):
    """`backups` are ids, of the VM `name` if one is given. Without any, only room is freed."""

    name: str = ""
    backups: tuple[str, ...] = ()
    store: str = ""
    node: str = ""


class DeleteVmBackupsReply(Value, frozen=True):
    """`deleted` are the ids that were there. `waiting_bytes` are freed once the backups that are
    being taken have ended.
    """

    deleted: tuple[str, ...] = ()
    freed_bytes: int = 0
    waiting_bytes: int = 0
    warnings: tuple[str, ...] = ()


class RestoreVmRequest(Value, frozen=True):
    """`name` is the VM that was backed up, `backup` the id; empty: its newest. Without an id, an
    existing VM is replaced only from a backup that this cluster took of the VM `name`.

    It becomes a new VM, called `new_name` or as before. With `replace`, a VM that has that name and
    is off gets the disks and the definition instead. `keep_identity` gives a new VM the old UUID,
    which is its cloud-init instance too, and the old MACs, addresses and forwarded ports. `tenant`
    is whose a new VM is; empty: the backup's. `networks` are as in ImportVmRequest.

    `host_is_off`, with `replace`: the host of the VM to replace is off, and the VM comes back on
    `node`. `from_node` names that host; the restore is refused if the VM is on another one.

    The VM gets the backup's labels without the keys in `drop_labels` (``*``: all), plus
    `new_labels`.
    """

    name: str = ""
    backup: str = ""
    store: str = ""
    node: str = ""
    new_name: str = ""
    replace: bool = False
    keep_identity: bool = False
    without_user_data: bool = False
    networks: tuple[str, ...] = ()
    power: Power | None = None
    tenant: str = ""
    dry_run: bool = False
    host_is_off: bool = False
    from_node: str = ""
    new_labels: dict[str, str] = {}
    drop_labels: tuple[str, ...] = ()


class RestoreVmProgress(Value, frozen=True):
    """The last item has the VM, the id of its `backup`, and `warnings` as in VmReply."""

    done_bytes: int = 0
    total_bytes: int = 0
    vm: Vm | None = None
    backup: str = ""
    warnings: tuple[str, ...] = ()


class RestoreVmDiskRequest(Value, frozen=True):
    """Restore one disk of a backup into the new volume `volume`, on the node that opens the store.

    `name` and `backup` select the backup as in RestoreVmRequest. `disk` is the name of a volume in
    the backup; empty: the root disk. `tenant` gets the new volume; empty: the backup's.
    """

    name: str = ""
    backup: str = ""
    store: str = ""
    node: str = ""
    disk: str = ""
    volume: str = ""
    tenant: str = ""
    dry_run: bool = False


class RestoreVmDiskProgress(Value, frozen=True):
    """The last item has the new volume and the id of the `backup` that was used."""

    done_bytes: int = 0
    total_bytes: int = 0
    volume: Volume | None = None
    backup: str = ""
    warnings: tuple[str, ...] = ()


class ListVmBackupStoresRequest(Value, frozen=True):
    node: str = ""


class ListVmBackupStoresReply(Value, frozen=True):
    node: str = ""
    stores: tuple[VmBackupStore, ...] = ()


class InitVmBackupStoreRequest(Value, frozen=True):
    store: str = ""
    node: str = ""


class InitVmBackupStoreReply(Value, frozen=True):
    """`changed` is false where it was a store already."""

    store: VmBackupStore | None = None
    changed: bool = False
