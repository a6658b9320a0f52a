"""Types for deleted VMs whose disks and definition the cluster retains for a time."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value

RETENTION_SECONDS_MAX = 365 * 86_400


class DeletedVmState(StrEnum):
    """The state of a deleted VM."""

    DELETING = "deleting"  # its node has yet to stop the guest and remove the domain
    RETAINED = "retained"  # the VM can be undeleted
    PURGING = "purging"  # its node has yet to remove the files


class DeletedVm(Value, frozen=True):
    """The public view of a deleted VM. Several deleted VMs can have the same name.

    `size_bytes` is the space that the files use, and `disk_mib` is the root disk's virtual size.
    `volumes` were attached at the deletion. The times and `size_bytes` are 0 in state DELETING.
    """

    name: str = ""
    uuid: str = ""
    state: DeletedVmState = DeletedVmState.DELETING
    node: str = ""
    pool: str = ""
    image: str = ""
    deleted_at_ms: int = 0
    expires_at_ms: int = 0
    size_bytes: int = 0
    disk_mib: int = 0
    snapshots: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    tenant: str = ""
