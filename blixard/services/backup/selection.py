"""Selects and authorizes the backup that a restore reads."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.backups import marks
from blixard.backups.catalog import BackupListing, with_verdicts
from blixard.backups.manifest import BackupLabel, Manifest, ManifestBody, StoredContent, label_of
from blixard.backups.packs import CorruptDataError
from blixard.backups.search import search_stores
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.backups.verifying import DamageAssessor
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup, backup_point
from blixard.scheduler.backup import choice as backup_choice
from blixard.services.backup.access import (
    ambiguous_name_error,
    authorize_backups,
    backup_not_found_error,
    check_may_act_for,
    resolve_backups,
    with_unreadable,
)
from blixard.services.base.context import CallContext

SEARCH_SECONDS = 30.0


class SelectedBackup(NamedTuple):
    """A selected backup, with a call context that has been authorized on that backup.

    `explanation` says why the backup was selected; '' if the caller gave its ID.
    """

    ctx: CallContext
    backup: VmBackup
    warnings: tuple[str, ...]
    explanation: str


async def select_backup(
    ctx: CallContext,
    store: str,
    name: str,
    backup_id: str,
    *,
    overwrites: VmRecord | None = None,
    newest: bool = False,
    tenant: str = "",
) -> SelectedBackup:
    """Return the backup with the given ID, or else the best backup of the VM `name`.

    :param overwrites: the VM whose disks the restore replaces.
    :param newest: prefer the newest backup to the best backup.
    :param tenant: the requested owner of the restored data. Only an ID selects a backup of
        another tenant.
    :raises BlixardError: if there is no such backup, or the caller is not authorized for it.
    """
    source, cluster_id = ctx.node_ctx.state.vm(name), ctx.node_ctx.state.cluster_id
    if tenant:
        check_may_act_for(ctx, tenant)
        source = source if source and (backup_id or source.owner == tenant) else None
    if source is not None and not (store or backup_id or newest):
        store = await _store_with_best_backup(ctx, source)
    listing = await resolve_backups(ctx, store, name, [backup_id] if backup_id else [])
    if tenant and not backup_id:
        listing = _backups_of_tenant(ctx, listing, name, tenant, overwrites)
    backups = await with_verdicts(
        ctx.node_ctx.backups, listing.backups, store=store, state=ctx.node_ctx.state
    )
    overwrites_by_default = overwrites is not None and not backup_id
    if overwrites_by_default:
        candidates = backup_choice.candidates_for_replacement(
            backups, cluster_id, source, overwrites
        )
    else:
        candidates = backup_choice.candidates_for_copy(backups, cluster_id, source)
    backup = backup_choice.best_backup(candidates[-1:] if newest else candidates)
    ctx = authorize_backups(ctx, with_unreadable(listing, store) if backup is None else [backup])
    for label, reason in listing.unreadable.items():
        # If a newer backup is unreadable, fail. Falling back to an older backup would silently
        # restore older data than the caller expects.
        newer = backup is None or label.id > backup.id
        related = source is None or label.uuid in {source.uuid, backup and backup.uuid}
        if newer and (related or not listing.backups):
            raise damaged_backup_error(label, ctx.node_ctx.backups.resolve_name(store), reason)
    if backup is None and listing.backups:
        raise ambiguous_name_error(ctx, name, source, listing.backups, field="backup")
    if backup is None:
        raise backup_not_found_error(
            ctx, store, name, backup_id, field="backup" if backup_id else "name"
        )
    explanation = "" if backup_id else backup_choice.explain_choice(backup, candidates)
    is_bad = backup_choice.needs_explicit_id(backup)
    if overwrites_by_default and is_bad:
        if backup.damage:
            raise damaged_backup_error(backup, backup.store, backup.damage)
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{explanation}. Look for a better copy with 'blixard vm recovery-points {name}', or "
            "give the backup's ID to restore it anyway",
            field="backup",
        )
    warnings = list(_selection_warnings(backup, backups, cluster_id, overwrites or source))
    # A playbook may have recreated a deleted VM, whose empty successor has the newest backup.
    if not backup_id and (earlier := backup_choice.earlier_namesake_backup(backups, backup)):
        warnings.append(
            f"an earlier VM named {name} ({earlier.uuid}) has backups too: to restore that VM's "
            f"data instead, give the backup ID {earlier.id}"
        )
    if (owner := overwrites.owner if overwrites else tenant) not in {"", backup.tenant}:
        warnings.append(
            f"backup {backup.id} belongs to tenant {backup.tenant}, and the restore gives its "
            f"data to tenant {owner}"
        )
    if is_bad or backup != candidates[-1]:
        warnings.append(explanation or f"backup {backup.id} {backup_point(backup).verdict.phrase}")
    as_stored = replace(backup, damage=UNSET, verdict=UNSET)
    return SelectedBackup(ctx, as_stored, tuple(warnings), explanation)


def _backups_of_tenant(
    ctx: CallContext, listing: BackupListing, name: str, tenant: str, overwrites: VmRecord | None
) -> BackupListing:
    """Keep the tenant's backups, and those that the overwritten VM has from before a transfer."""
    uuid = "" if overwrites is None else overwrites.uuid
    own = tuple(found for found in listing.backups if found.tenant == tenant or found.uuid == uuid)
    if own or not listing.backups:
        return listing._replace(backups=own)
    other = listing.backups[-1]
    authorize_backups(ctx, [other])
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"tenant {tenant} has no backup of {name} in store {other.store}. Backup {other.id} "
        f"belongs to tenant {other.tenant}: to restore that tenant's data for {tenant}, give the "
        "backup's ID",
        field="backup",
    )


async def _store_with_best_backup(ctx: CallContext, vm: VmRecord) -> str:
    """Choose among several stores, because the command in a remedy cannot name the right store.

    Return '' if an unread store or backup might be better. The caller must then name a store.
    """
    stores, state = ctx.node_ctx.backups, ctx.node_ctx.state
    if len(stores.paths) < 2:
        return ""
    found = await search_stores(
        stores, stores.paths, lambda label: label.uuid == vm.uuid, state, SEARCH_SECONDS
    )
    owner = (state.cluster_id, vm.owner)
    best = backup_choice.best_backup(
        [backup for backup in found.backups if (backup.cluster_id, backup.tenant) == owner]
    )
    return "" if best is None or found.store_warnings or found.unreadable else best.store


async def read_manifest(handle: StoreHandle, backup: VmBackup) -> Manifest:
    """Read the complete manifest of a selected backup.

    :raises CorruptDataError: if the manifest is damaged or has changed since the call was
        authorized.
    """

    def read(store: OpenStore) -> Manifest:
        stored = store.open_backup(label_of(backup))
        return stored._replace(backup=store.with_owner(stored.backup))

    manifest = await handle.run(read)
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


def damaged_backup_error(backup: VmBackup | BackupLabel, store: str, reason: str) -> BlixardError:
    """Return the error for a damaged backup."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"backup {backup.id} of {backup.name} cannot be restored: {reason}; 'blixard vm backup "
        f"verify {backup.name} --store {store}' shows which backups are intact",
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
    newest = candidates[-1]
    if (newest.uuid, newest.cluster_id) != (backup.uuid, backup.cluster_id):
        yield (
            f"backup {newest.id} is newer, but was taken of "
            f"{backup_choice.describe_origin(newest, cluster_id)}: to restore that backup, give "
            "its ID"
        )


def record_damage(store: OpenStore, label: BackupLabel) -> None:
    """Mark a backup whose data turns out to be damaged, so that the next restore avoids it."""
    if not marks.backup_damage(store.directory, label):
        DamageAssessor(store.chunks).check(label)


@asynccontextmanager
async def noticing_deletion(handle: StoreHandle, label: BackupLabel) -> AsyncIterator[None]:
    """Raise NOT_FOUND if the block misses data because the backup has been deleted meanwhile."""
    try:
        yield
    except CorruptDataError as error:
        if label in await handle.run(lambda store: store.directory.labels(label.uuid)):
            raise
        message = f"backup {label.id} of {label.name} was deleted while it was being read"
        raise BlixardError(Code.NOT_FOUND, message, field="backup") from error


@asynccontextmanager
async def recording_damage(handle: StoreHandle, label: BackupLabel) -> AsyncIterator[None]:
    """Call `record_damage` if the block reads damaged data."""
    try:
        yield
    except CorruptDataError:
        with suppress(BlixardError):  # The damage matters more than a failure to record it.
            await handle.run(lambda store: record_damage(store, label))
        raise
