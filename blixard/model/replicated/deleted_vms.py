"""The record of a deleted VM that is retained, and the commands that change the record."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DiskSpec, NicSpec, VmSpec


class DeletedVmRecord(Value, frozen=True):
    """A deleted VM whose files are still on `vm.node`.

    `vm` is the record from which an undeleted VM starts. `volumes` maps the name of each volume
    that was attached to its UUID, because another volume can take the name. `purging` never
    becomes false again.
    """

    vm: VmRecord
    deleted_at_ms: int = 0
    expires_at_ms: int = 0
    size_bytes: int = 0
    volumes: dict[str, str] = {}
    purging: bool = False


def purge_command(vm: VmRecord) -> str:
    """Return the CLI command that purges a deleted VM, for use in a message."""
    return f"'blixard vm purge {vm.name} --uuid {vm.uuid}'"


class SetVmRetention(Value, frozen=True, tag="set_vm_retention"):
    """Sets how long VMs that are deleted from now on are retained. 0 turns retention off."""

    seconds: int
    before: int | UnsetType = UNSET  # if set, the retention that must still be stored


class RetainVm(Value, frozen=True, tag="retain_vm"):
    """Reports that the node has removed the domain of a VM, and keeps `size_bytes` of files."""

    uuid: str
    size_bytes: int


class UndeleteVm(Value, frozen=True, tag="undelete_vm"):
    """Turns a deleted VM at `expect_revision` into a stopped VM.

    The other fields replace the parts of the spec that refer to resources which the deletion has
    released. `spec` first replaces the whole spec of a VM that returns under another name, or
    with lower limits.
    """

    uuid: str
    expect_revision: int
    name: str
    nics: tuple[NicSpec, ...] = ()
    network_config: str = ""
    security_groups: tuple[str, ...] = ()
    disks: tuple[DiskSpec, ...] = ()
    spec: VmSpec | UnsetType = UNSET


class PurgeDeletedVm(Value, frozen=True, tag="purge_deleted_vm"):
    """Ends the retention of a VM at `expect_revision`, on request or because it has `expired`."""

    uuid: str
    expect_revision: int
    expired: bool = False


class RemoveDeletedVm(Value, frozen=True, tag="remove_deleted_vm"):
    """Reports that the node has removed the files of a VM that was being purged."""

    uuid: str
