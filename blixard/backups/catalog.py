"""Finds and deletes VM backups in a store. Callers are responsible for authorization.

A backup's label is the VM name, VM UUID and backup ID in the file name of the backup's manifest.
The manifest lists the backup's chunks of data, and several backups can share a chunk.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.backups import marks
from blixard.backups.manifest import BackupLabel, label_of
from blixard.backups.packs import CorruptDataError
from blixard.backups.pruning import PruneResult
from blixard.backups.store_handle import OpenStore
from blixard.backups.stores import BackupStores
from blixard.model.vm_backup import VmBackup


class BackupListing(NamedTuple):
    """The readable backups, oldest first, and the labels of unreadable backups with the reason."""

    backups: tuple[VmBackup, ...]
    unreadable: dict[BackupLabel, str]


async def find_backups(
    stores: BackupStores, store: str, predicate: Callable[[BackupLabel], bool]
) -> BackupListing:
    """Return the backups whose label matches.

    :param predicate: the filter, which runs in another thread.
    :raises BlixardError: if the store cannot be read.
    """
    async with stores.open_store(store) as handle:
        return await handle.run(partial(_read_listing, predicate=predicate))


async def list_backups(stores: BackupStores, uuid: str = "", *, store: str) -> tuple[VmBackup, ...]:
    """Return the backups of one VM or all VMs, oldest first.

    :raises BlixardError: if the store cannot be read.
    """
    return (await find_backups(stores, store, lambda label: uuid in {"", label.uuid})).backups


async def with_damage(
    stores: BackupStores, backups: Sequence[VmBackup], *, store: str
) -> tuple[VmBackup, ...]:
    """Return the backups with their `damage` field filled in from the store's records.

    :raises BlixardError: if the store cannot be read.
    """
    async with stores.open_store(store) as handle:
        return await handle.run(partial(_with_damage, backups=backups))


def damage_warnings(backups: Sequence[VmBackup]) -> tuple[str, ...]:
    """Return a warning for each VM that has damaged backups in the list."""
    counts = Counter(backup.name for backup in backups if backup.damage)
    return tuple(damage_warning(name, count) for name, count in sorted(counts.items()))


def damage_warning(name: str, count: int) -> str:
    """Return the warning that a VM has damaged backups."""
    subject = f"1 backup of {name} is" if count == 1 else f"{count} backups of {name} are"
    return f"{subject} damaged and cannot be restored: see 'blixard vm backup list {name}'"


async def delete_backups(
    stores: BackupStores, backups: Sequence[VmBackup], *, store: str
) -> PruneResult:
    """Delete backups and free unreferenced chunks.

    :raises BlixardError: if the store fails.
    """
    async with stores.open_store(store) as handle:
        manifest_bytes = await handle.run(
            partial(_delete_manifests, labels=[label_of(backup) for backup in backups])
        )
    freed = await stores.prune(store)
    return freed._replace(freed_bytes=freed.freed_bytes + manifest_bytes)


def _read_listing(store: OpenStore, predicate: Callable[[BackupLabel], bool]) -> BackupListing:
    backups, unreadable = [], {}
    for label in filter(predicate, store.directory.labels()):
        try:
            backups.append(replace(store.directory.read_head(label).backup, store=store.name))
        except FileNotFoundError:
            continue  # deleted meanwhile
        except CorruptDataError as error:
            unreadable[label] = f"the manifest {error}"
    backups.sort(key=lambda backup: (backup.created_at_ms, backup.id))
    return BackupListing(tuple(backups), unreadable)


def _with_damage(store: OpenStore, backups: Sequence[VmBackup]) -> tuple[VmBackup, ...]:
    directory = store.directory
    marked = marks.damaged_backups(directory) & set(map(label_of, backups))
    reasons = {label: marks.backup_damage(directory, label) for label in marked}
    return tuple(
        replace(backup, damage=reasons.get(label_of(backup)) or UNSET) for backup in backups
    )


def _delete_manifests(store: OpenStore, labels: Sequence[BackupLabel]) -> int:
    """Delete manifests, and return their total size.

    The deletion is flushed to disk. Without the flush, a crash could bring back a manifest after
    its chunks have been pruned.
    """
    size = 0
    paths = [store.directory.manifest_path(label) for label in labels]
    for path in paths:
        store.heartbeat_or_abort()
        try:
            size += path.lstat().st_size
            path.unlink()
        except FileNotFoundError:
            continue
    if size:
        paths[0].parent.sync()
    for label in marks.damaged_backups(store.directory).intersection(labels):
        marks.set_backup_damage(store.directory, label, "")
    return size
