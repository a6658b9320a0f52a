"""Finds and deletes VM backups in a store. Callers are responsible for authorization."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.backups import marks
from blixard.backups.manifest import Label, label_of
from blixard.backups.packs import Damaged
from blixard.backups.pruning import Freed
from blixard.backups.stores import Stores
from blixard.backups.visit import Store
from blixard.model.vm_backup import VmBackup


class Found(NamedTuple):
    """The readable backups, oldest first, and the labels of unreadable backups with the reason."""

    backups: tuple[VmBackup, ...]
    unreadable: dict[Label, str]


async def find(stores: Stores, store: str, wanted: Callable[[Label], bool]) -> Found:
    """Return the backups whose label matches.

    :param wanted: the filter, which runs in another thread.
    :raises BlixardError: if the store cannot be read.
    """
    async with stores.visit(store) as visit:
        return await visit.run(partial(_found, wanted=wanted))


async def backups_of(stores: Stores, uuid: str = "", *, store: str) -> tuple[VmBackup, ...]:
    """Return the backups of one VM or all VMs, oldest first. :raises BlixardError: as `find`."""
    return (await find(stores, store, lambda label: uuid in {"", label.uuid})).backups


async def with_damage(
    stores: Stores, backups: Sequence[VmBackup], *, store: str
) -> tuple[VmBackup, ...]:
    """Return the backups with `damage` set from their marks. :raises BlixardError: as `find`."""
    async with stores.visit(store) as visit:
        return await visit.run(partial(_with_damage, backups=backups))


def damage_warnings(backups: Sequence[VmBackup]) -> tuple[str, ...]:
    """Return a warning for each VM that has damaged backups in the list."""
    counts = Counter(backup.name for backup in backups if backup.damage)
    return tuple(damage_warning(name, count) for name, count in sorted(counts.items()))


def damage_warning(name: str, count: int) -> str:
    """Return the warning that a VM has damaged backups."""
    subject = f"1 backup of {name} is" if count == 1 else f"{count} backups of {name} are"
    return f"{subject} damaged and cannot be restored: see 'blixard vm backup list {name}'"


async def delete_backups(stores: Stores, backups: Sequence[VmBackup], *, store: str) -> Freed:
    """Delete backups and free unreferenced chunks. :raises BlixardError: if the store fails."""
    async with stores.visit(store) as visit:
        own_bytes = await visit.run(
            partial(_delete, labels=[label_of(backup) for backup in backups])
        )
    freed = await stores.prune(store)
    return freed._replace(freed_bytes=freed.freed_bytes + own_bytes)


def _found(store: Store, wanted: Callable[[Label], bool]) -> Found:
    backups, unreadable = [], {}
    for label in filter(wanted, store.directory.labels()):
        try:
            backups.append(replace(store.directory.head(label).backup, store=store.name))
        except FileNotFoundError:
            continue  # deleted meanwhile
        except Damaged as error:
            unreadable[label] = f"the manifest {error}"
    backups.sort(key=lambda backup: (backup.created_at_ms, backup.id))
    return Found(tuple(backups), unreadable)


def _with_damage(store: Store, backups: Sequence[VmBackup]) -> tuple[VmBackup, ...]:
    directory = store.directory
    marked = marks.damaged_backups(directory) & set(map(label_of, backups))
    reasons = {label: marks.backup_damage(directory, label) for label in marked}
    return tuple(
        replace(backup, damage=reasons.get(label_of(backup)) or UNSET) for backup in backups
    )


def _delete(store: Store, labels: Sequence[Label]) -> int:
    """Delete manifests durably, so that none reappears without its chunks. Return their size."""
    size = 0
    paths = [store.directory.manifest_path(label) for label in labels]
    for path in paths:
        store.tick()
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
