"""Requests and replies for VM backups.

`store` is a name from the setting backup.stores, and may be empty if there is only one store.
`node` is the node that opens the store. By default, that is the node of the VM that the request
names. If there is no such reachable node, the node that receives the request opens the store.
"""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value
from blixard.model.vm import Power, Vm
from blixard.model.vm_backup import VmBackup, VmBackupFile, VmBackupPartition, VmBackupStore
from blixard.model.volume import Volume


class BackupVmRequest(Value, frozen=True):
    """`full` reads all blocks of the disks, instead of only the changes since the last backup.

    With `detach`, the backup continues if the caller closes the stream.
    """

    name: str = ""
    store: str = ""
    full: bool = False
    detach: bool = False
    expect_uuid: str = ""


class BackupVmProgress(Value, frozen=True):
    """One item of the progress stream. The last item has the backup.

    If the VM has migrated meanwhile, `moved_to` is its new node, where the backup continues.
    `operation` is the ID of the backup's operation, once that operation has begun.
    """

    done_bytes: int = 0
    total_bytes: int = 0
    backup: VmBackup | None = None
    warnings: tuple[str, ...] = ()
    moved_to: str = ""
    operation: str = ""


class ListVmBackupsRequest(Value, frozen=True):
    """`name` selects the backups of one VM; empty selects all backups.

    A backup matches if it was taken under that name, or if its VM has that name now.
    """

    name: str = ""
    store: str = ""
    node: str = ""
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListVmBackupsReply(Value, frozen=True):
    """The backups, oldest first. `warnings` name the backups that cannot be read.

    `cluster_id` is the responding cluster's ID. `best_backup` is the backup that RestoreVm would
    choose for the requested name, if it were called with `replace` and without a backup ID. The
    field is empty if RestoreVm would refuse that call. `default_backup` is the same, but is also
    empty if a newer backup would be skipped, because callers take it for the newest backup.
    """

    backups: tuple[VmBackup, ...] = ()
    next_page_token: str = ""
    warnings: tuple[str, ...] = ()
    cluster_id: str = ""
    default_backup: str = ""
    best_backup: str = ""


class VerifyVmBackupsRequest(Value, frozen=True):
    """`backups` are the IDs of the backups to verify.

    Without IDs, all backups of the VM `name` are verified. If `name` is also empty, all backups
    that the caller can see are verified.
    """

    name: str = ""
    backups: tuple[str, ...] = ()
    store: str = ""
    node: str = ""


class VerifyVmBackupsProgress(Value, frozen=True):
    """An item with `backup` is the result for that backup. `problem` is '' if it is intact."""

    done_bytes: int = 0
    backup: VmBackup | None = None
    problem: str = ""


class DeleteVmBackupsRequest(Value, frozen=True):
    """`backups` are the IDs of the backups to delete. Without IDs, only unused space is freed.

    If `name` is given, the IDs refer to backups of that VM. `data_lost` allows deleting the best
    reachable recovery point of an existing VM. With `release`, a backup under object lock is
    deleted by its off-site copy once the current lock has ended.
    """

    name: str = ""
    backups: tuple[str, ...] = ()
    store: str = ""
    node: str = ""
    data_lost: bool = False
    release: bool = False


class DeleteVmBackupsReply(Value, frozen=True):
    """`deleted` are the IDs of the requested backups that existed and were deleted.

    `waiting_bytes` is the space that can be freed only after the running backups have finished.
    `released` are the IDs of the requested backups that stay until their lock ends.
    """

    deleted: tuple[str, ...] = ()
    freed_bytes: int = 0
    waiting_bytes: int = 0
    warnings: tuple[str, ...] = ()
    released: tuple[str, ...] = ()


class RestoreVmRequest(Value, frozen=True):
    """Restores a VM from a backup.

    `name` is the VM that was backed up. `backup` is the ID; empty selects the best backup. With
    `replace` and without an ID, only backups that this cluster took of the VM `name` are
    considered.

    Without `replace`, a VM is created under `new_name`, or under the original name if `new_name` is
    empty. A deleted VM of this cluster returns as itself under its own name: with its UUID (which
    is also its cloud-init instance ID), addresses, forwarded ports and policy. Any other VM is a
    copy. `keep_identity` and `new_identity` override that choice, and another cluster's backup
    needs one of them under its own name. With `replace`, the stopped VM of that name gets the
    backup's disks and hardware, and keeps its policy. `tenant` is the owner of a new VM; empty uses
    the backup's tenant. `networks` has one network per interface, or one for all interfaces.

    `host_is_off` requires `replace`, and confirms that the host of the existing VM is off. The VM
    is then restored on `node`. `from_node` names the host that is off; the restore is rejected if
    the existing VM is not on `from_node`.

    A copy starts without labels, and a replaced VM with its own, unless `labels_from_backup` is
    set. `drop_labels` names the labels to omit, or ``*`` for all. `new_labels` are then added.

    `pool` is the storage pool for all disks. Empty keeps the pools of a replaced VM, and otherwise
    uses the backup's pool. With `detach`, the restore continues if the caller closes the stream.

    `keep_volumes` requires `replace`. The VM keeps its current volumes and their data. A deleted VM
    that returns as itself always keeps those of its volumes that still exist.

    The replaced disks become an old disk, unless `discard_disks` is set.

    With `live`, the call ends before the disks are copied, and `power` defaults to running.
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
    pool: str = ""
    detach: bool = False
    keep_volumes: bool = False
    live: bool = False
    discard_disks: bool = False
    new_identity: bool = False
    labels_from_backup: bool = False
    expect_uuid: str = ""


class RestoreVmProgress(Value, frozen=True):
    """The last item has the VM, the ID of the `backup` that was used, and any `warnings`.

    If the request gave no backup ID, `selection` says why that backup was chosen.
    """

    done_bytes: int = 0
    total_bytes: int = 0
    vm: Vm | None = None
    backup: str = ""
    warnings: tuple[str, ...] = ()
    operation: str = ""
    selection: str = ""


class RestoreVmDiskRequest(Value, frozen=True):
    """Restores one disk of a backup into the new `volume`, on the node that opens the store.

    `name` and `backup` select the backup as in RestoreVmRequest. `disk` is the name of a volume in
    the backup; empty selects the root disk. `tenant` owns the new volume; empty uses the backup's
    tenant. `pool` is the new volume's storage pool. `detach` is as in RestoreVmRequest.

    `firmware_state` restores the VM's lost TPM state or UEFI variables in place, instead of a disk.
    """

    name: str = ""
    backup: str = ""
    store: str = ""
    node: str = ""
    disk: str = ""
    volume: str = ""
    tenant: str = ""
    dry_run: bool = False
    pool: str = ""
    detach: bool = False
    firmware_state: bool = False
    expect_uuid: str = ""


class RestoreVmDiskProgress(Value, frozen=True):
    """The last item has the new volume and the ID of the `backup` that was used."""

    done_bytes: int = 0
    total_bytes: int = 0
    volume: Volume | None = None
    backup: str = ""
    warnings: tuple[str, ...] = ()
    operation: str = ""


class DrillVmBackupRequest(Value, frozen=True):
    """Starts a restore drill. `name`, `backup` and `pool` are as in RestoreVmRequest.

    The guest must print `console_text` on its serial console, or, without that text, start its
    guest agent. `command` then runs in the guest, and must exit with code 0. `timeout_seconds`
    limits the boot and the command separately; 0 means 300.
    """

    name: str = ""
    backup: str = ""
    store: str = ""
    node: str = ""
    console_text: str = ""
    command: tuple[str, ...] = ()
    timeout_seconds: int = 0
    pool: str = ""
    dry_run: bool = False


class BrowseVmBackupRequest(Value, frozen=True):
    """Describes a file in a backup, or lists a directory.

    `name`, `backup` and `disk` are as in RestoreVmDiskRequest. `partition` is a partition's number;
    0 selects the largest partition. `path` is absolute within that partition; empty means ``/``.
    Symbolic links are followed within the partition.
    """

    name: str = ""
    backup: str = ""
    store: str = ""
    node: str = ""
    disk: str = ""
    partition: int = 0
    path: str = ""


class BrowseVmBackupReply(Value, frozen=True):
    """`file` is the file at the path, and `files` are its entries if it is a directory.

    `backup` and `partition` identify the backup and the partition that were read. `partitions`
    lists all partitions of the disk.
    """

    backup: str = ""
    partitions: tuple[VmBackupPartition, ...] = ()
    partition: int = 0
    file: VmBackupFile | None = None
    files: tuple[VmBackupFile, ...] = ()
    warnings: tuple[str, ...] = ()


class ReadVmBackupFileRequest(Value, frozen=True):
    """Reads a file, or a directory as a tar archive. The fields are as in BrowseVmBackupRequest."""

    name: str = ""
    backup: str = ""
    store: str = ""
    node: str = ""
    disk: str = ""
    partition: int = 0
    path: str = ""


class VmBackupFilePart(Value, frozen=True):
    """The first item has `backup` and `file`, and the following items have `data`.

    The last item has the SHA-256 of all data, and any `warnings`.
    """

    backup: str = ""
    file: VmBackupFile | None = None
    data: bytes = b""
    sha256: str = ""
    warnings: tuple[str, ...] = ()


class ListVmBackupStoresRequest(Value, frozen=True):
    node: str = ""
    with_buckets: bool = False


class ListVmBackupStoresReply(Value, frozen=True):
    node: str = ""
    stores: tuple[VmBackupStore, ...] = ()


class InitVmBackupStoreRequest(Value, frozen=True):
    store: str = ""
    node: str = ""
    take_over: bool = False


class InitVmBackupStoreReply(Value, frozen=True):
    """`changed` is false if the store was already initialized, and was not taken over."""

    store: VmBackupStore | None = None
    changed: bool = False


class BackupJobKind(StrEnum):
    """What a backup job does."""

    BACKUP = "backup"
    RESTORE = "restore"


class BackupJob(Value, frozen=True):
    """A running backup, or a running restore of the VM `name` or of one of its disks.

    `node` runs the job. `backup` is the backup's ID, and `schedule` is the schedule that started
    the backup, if any. `total_bytes` is 0 until the size is known.
    """

    kind: BackupJobKind = BackupJobKind.BACKUP
    name: str = ""
    tenant: str = ""
    node: str = ""
    store: str = ""
    backup: str = ""
    schedule: str = ""
    started_at_ms: int = 0
    done_bytes: int = 0
    total_bytes: int = 0


class ListBackupJobsRequest(Value, frozen=True):
    """`name` selects the jobs of one VM, and `node` selects the jobs on one node."""

    name: str = ""
    node: str = ""


class ListBackupJobsReply(Value, frozen=True):
    """The jobs, oldest first. `unreachable_nodes` did not answer, or run an older version."""

    jobs: tuple[BackupJob, ...] = ()
    unreachable_nodes: tuple[str, ...] = ()
