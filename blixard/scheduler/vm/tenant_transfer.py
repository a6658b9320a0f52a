"""Plans the transfer of an existing VM to another tenant. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.data_version import DataVersion
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.backup_transfers import BackupTransfer
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.vm.disks import ResolvedMedia
from blixard.state.backup.coverage import recent_backups
from blixard.state.cluster import ClusterState
from blixard.state.indexes.volumes import held_volumes
from blixard.state.vm import backup_transfers, tenant_transfer


class TenantTransfer(NamedTuple):
    """The actions and warnings of a tenant transfer, as text."""

    actions: tuple[str, ...]
    warnings: tuple[str, ...]


def describe_transfer(
    state: ClusterState, record: VmRecord, new_media: ResolvedMedia, tenant: str, backups_from: str
) -> TenantTransfer:
    """Describe which volumes and images move with the VM and which stay.

    :param new_media: the VM's spec after the transfer.
    :raises BlixardError: if the VM cannot be transferred to that tenant now.
    """
    held = held_volumes(record)
    detaching = tuple(sorted(held - {disk.volume for disk in new_media.spec.disks}))
    disc = new_media.cdrom_sha256 or UNSET
    vm = replace(record, spec=new_media.spec, cdrom_sha256=disc, detaching=detaching or UNSET)
    vm = replace(vm, drivers_sha256=new_media.drivers_sha256)
    if reason := tenant_transfer.transfer_blocker(state, vm):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="new_tenant")
    resources = [f"volume {disk.volume}" for disk in new_media.spec.disks]
    resources += [f"image {image.key}" for image in tenant_transfer.transferred_images(state, vm)]
    suffix = f" with {', '.join(resources)}" if resources else ""
    return TenantTransfer(
        (f"move to tenant {tenant}{suffix}",),
        tuple(
            f"image {image.key} stays with tenant {image.owner}, whose other VMs need it: until "
            f"the image is shared, tenant {tenant} cannot see it and cannot clone VM {record.name}"
            for image in tenant_transfer.images_left_behind(state, vm, tenant)
        )
        + tuple(_copies_left_behind(state, vm, tenant, backups_from)),
    )


def plan_backup_transfer(
    state: ClusterState, vm: VmRecord, source: str, target: str, log_position: DataVersion
) -> BackupTransfer | None:
    """Return the transfer of a VM's backups, or None if `source` is '' or has nothing to give."""
    if source in {"", target} or backup_transfers.is_done(state, vm, source):
        return None
    return BackupTransfer(source, target, log_position)


def _copies_left_behind(
    state: ClusterState, vm: VmRecord, tenant: str, backups_from: str
) -> Iterator[str]:
    if backups_from != vm.owner and recent_backups(state, vm):
        yield (
            f"the backups of VM {vm.name} stay with tenant {vm.owner}, and tenant {tenant} cannot "
            f"restore them: take a new backup with 'blixard vm backup create {vm.name}', or "
            f"transfer them too with 'blixard vm update {vm.name} --backups-from {vm.owner}'"
        )
    yield from sorted(
        f"old disk {disk.id} of VM {vm.name} stays with tenant {disk.owner}"
        for disk in state.old_disks.values()
        if disk.vm == vm.uuid and disk.owner not in {tenant, backups_from} and not disk.deleting
    )
