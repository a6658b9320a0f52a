"""Selects and authorizes the backup that a restore reads."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from blixard.backups.manifest import Manifest, ManifestBody, StoredContent, label_of
from blixard.backups.packs import CorruptDataError
from blixard.backups.store_handle import StoreHandle
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup
from blixard.scheduler.backup import choice as backup_choice
from blixard.services.backup.access import (
    ambiguous_name_error,
    authorize_backups,
    backup_not_found_error,
    resolve_backups,
    with_unreadable,
)
from blixard.services.base.context import CallContext


class SelectedBackup(NamedTuple):
    """A selected backup, with a call context that has been authorized on that backup."""

    ctx: CallContext
    backup: VmBackup
    warnings: tuple[str, ...]


async def select_backup(
    ctx: CallContext, store: str, name: str, backup_id: str, *, overwrites: VmRecord | None = None
) -> SelectedBackup:
    """Return the backup with the given ID, or else the newest backup of the VM `name`.

    :param overwrites: the VM whose disks the restore replaces.
    :raises BlixardError: if there is no such backup, or the caller is not authorized for it.
    """
    source, cluster_id = ctx.node_ctx.state.vm(name), ctx.node_ctx.state.cluster_id
    listing = await resolve_backups(ctx, store, name, [backup_id] if backup_id else [])
    if overwrites is not None and not backup_id:
        backup = backup_choice.choose_for_replacement(
            listing.backups, cluster_id, source, overwrites
        )
    else:
        backup = backup_choice.choose_for_copy(listing.backups, cluster_id, source)
    ctx = authorize_backups(ctx, with_unreadable(listing, store) if backup is None else [backup])
    for label, reason in listing.unreadable.items():
        # If a newer backup is unreadable, fail. Falling back to an older backup would silently
        # restore older data than the caller expects.
        newer = backup is None or label.id > backup.id
        related = source is None or label.uuid in {source.uuid, backup and backup.uuid}
        if newer and (related or not listing.backups):
            raise damaged_backup_error(label.id, label.name, reason)
    if backup is None and listing.backups:
        raise ambiguous_name_error(ctx, name, source, listing.backups, field="backup")
    if backup is None:
        raise backup_not_found_error(
            ctx, store, name, backup_id, field="backup" if backup_id else "name"
        )
    warnings = _selection_warnings(backup, listing.backups, cluster_id, overwrites or source)
    return SelectedBackup(ctx, backup, tuple(warnings))


async def read_manifest(handle: StoreHandle, backup: VmBackup) -> Manifest:
    """Read the complete manifest of a selected backup.

    :raises CorruptDataError: if the manifest is damaged or has changed since the call was
        authorized.
    """
    manifest = await handle.run(lambda store: store.directory.read_manifest(label_of(backup)))
    if replace(manifest.backup, store=backup.store) != backup:
        raise CorruptDataError("was modified while it was being read")
    return manifest


def disk_content(body: ManifestBody, backup: VmBackup, disk: str) -> StoredContent:
    """Return the content of a backup's volume by name, or of the root disk for an empty name."""
    if not disk:
        return body.root
    for volume in body.volumes:
        if volume.name == disk:
            return volume.content
    raise BlixardError(
        Code.NOT_FOUND,
        f"backup {backup.id} of {backup.name} has no volume {disk} (volumes: "
        f"{', '.join(backup.volumes) or 'none'}). To restore the root disk, omit the disk",
        field="disk",
    )


def damaged_backup_error(backup_id: str, name: str, reason: str) -> BlixardError:
    """Return the error for a damaged backup."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"backup {backup_id} of {name} cannot be restored: {reason}; 'blixard vm backup verify "
        f"{name}' shows which backups are intact",
        field="backup",
    )


def _selection_warnings(
    backup: VmBackup, candidates: Sequence[VmBackup], cluster_id: str, vm: VmRecord | None
) -> Iterator[str]:
    """Yield warnings if the selected backup may not be the one that the caller expects.

    `vm` is the VM whose backup the caller probably wants.
    """
    if vm is not None and (backup.uuid, backup.cluster_id) != (vm.uuid, cluster_id):
        yield (
            f"backup {backup.id} was taken of "
            f"{backup_choice.describe_origin(backup, cluster_id)}, not of "
            f"this cluster's VM {vm.name} ({vm.uuid})"
        )
    if (newest := candidates[-1]) != backup:
        yield (
            f"backup {newest.id} is newer, but was taken of "
            f"{backup_choice.describe_origin(newest, cluster_id)}: to restore that backup, give "
            "its ID"
        )
