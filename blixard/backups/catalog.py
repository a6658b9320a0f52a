"""Finds and deletes VM backups in a store. Callers are responsible for authorization.

A backup's label is the VM name, VM UUID and backup ID in the file name of the backup's manifest.
The manifest lists the backup's chunks of data, and several backups can share a chunk.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from blixard.backups import marks
from blixard.backups.cache import CacheKey
from blixard.backups.findings import add_finding, read_findings, remove_orphaned_findings
from blixard.backups.manifest import BackupLabel, from_stored, label_of, read_label, to_stored
from blixard.backups.packs import CorruptDataError
from blixard.backups.pins import announcing_deletion, pinned_error, pinned_ids
from blixard.backups.pruning import PruneResult
from blixard.backups.store_handle import OpenStore
from blixard.backups.stores import BackupStores
from blixard.model.backup_findings import Finding, FindingKind, verdict_of
from blixard.model.recovery_point import PointVerdict
from blixard.model.vm_backup import VmBackup, oldest_first
from blixard.state.backup.findings import recorded_findings
from blixard.state.cluster import ClusterState

_BATCH_BACKUPS = 256
_SUMMARY = msgspec.json.Decoder(VmBackup)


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
    async with stores.open_store(store) as handle:
        listing = await handle.run(lambda store: read_backups(store, store.directory.labels(uuid)))
    return listing.backups


def start_second(name: str) -> str:
    """Return the sortable time in a backup's ID, or in the file name of its manifest."""
    return name[-24:-9]


async def backups_in_batches(
    stores: BackupStores, store: str, first_second: str
) -> AsyncGenerator[BackupListing, None]:
    """Read the backups from a `start_second` on. The backups of one second are in one batch.

    :raises BlixardError: if the store cannot be read.
    """
    async with stores.open_store(store) as handle:
        names = await handle.run(
            lambda store: sorted(store.directory.manifest_names(), key=start_second)
        )
        start = bisect_left(names, first_second, key=start_second)
        while batch := names[start : start + _BATCH_BACKUPS]:
            end = bisect_right(names, start_second(batch[-1]), key=start_second)
            labels = filter(None, map(read_label, names[start:end]))
            yield await handle.run(partial(read_backups, labels=labels))
            start = end


class VerdictReader:
    """Reads the verdicts of the backups with these labels. Blocking.

    Create the reader after listing the backups, so that no new backup lacks its findings.

    :param state: adds the findings that the store may not have yet.
    """

    def __init__(
        self, store: OpenStore, labels: Iterable[BackupLabel], state: ClusterState | None
    ) -> None:
        self._directory, self._state = store.directory, state
        self._damaged = marks.damaged_backups(store.directory)
        names = {label.file_name for label in labels}
        self._findings = read_findings(store.directory, names.__contains__)

    def with_verdict(self, backup: VmBackup) -> VmBackup:
        """Return the backup with its `damage` and `verdict`."""
        label = label_of(backup)
        damage = marks.backup_damage(self._directory, label) if label in self._damaged else ""
        recorded = () if self._state is None else recorded_findings(self._state, backup)
        verdict = verdict_of(self._findings[label].union(recorded), is_damaged=bool(damage))
        is_unchecked = verdict is PointVerdict.UNCHECKED
        return replace(backup, damage=damage or UNSET, verdict=UNSET if is_unchecked else verdict)


async def with_verdicts(
    stores: BackupStores,
    backups: Sequence[VmBackup],
    *,
    store: str,
    state: ClusterState | None = None,
) -> tuple[VmBackup, ...]:
    """Return the backups with their `damage` and `verdict`. For `state`, see `VerdictReader`.

    :raises BlixardError: if the store cannot be read.
    """
    labels = map(label_of, backups)
    async with stores.open_store(store) as handle:
        return await handle.run(
            lambda opened: tuple(map(VerdictReader(opened, labels, state).with_verdict, backups))
        )


async def save_finding(stores: BackupStores, backup: VmBackup, finding: Finding) -> None:
    """Write a finding to the backup's store.

    :raises BlixardError: if the store cannot be written.
    """
    async with stores.open_store(backup.store) as handle:
        await handle.run(lambda store: add_finding(store.directory, label_of(backup), finding))


async def save_recorded_findings(
    stores: BackupStores, state: Callable[[], ClusterState], uuids: Collection[str], *, store: str
) -> None:
    """Write the findings that only the state has about the backups of these VMs.

    :raises BlixardError: if the store fails.
    """
    listing = await find_backups(stores, store, lambda label: label.uuid in uuids)
    # A state from before the listing could attribute the damage of replaced disks to a new backup.
    save = partial(_save_recorded_findings, backups=listing.backups, state=state())
    async with stores.open_store(store) as handle:
        await handle.run(save)


def damage_warnings(backups: Sequence[VmBackup]) -> tuple[str, ...]:
    """Return a warning for each VM that has damaged backups in the list."""
    counts = Counter(backup.name for backup in backups if backup.damage)
    return tuple(damage_warning(name, count) for name, count in sorted(counts.items()))


def damage_warning(name: str, count: int) -> str:
    """Return the warning that a VM has damaged backups."""
    subject = f"1 backup of {name} is" if count == 1 else f"{count} backups of {name} are"
    return f"{subject} damaged and cannot be restored: see 'blixard vm backup list {name}'"


async def pinned_backups(stores: BackupStores, store: str) -> set[str]:
    """Return the IDs of the backups that live restores have pinned.

    :raises BlixardError: if the store cannot be read.
    """
    async with stores.open_store(store) as handle:
        return await handle.run(lambda opened: pinned_ids(opened.directory))


async def delete_backups(
    stores: BackupStores,
    backups: Sequence[VmBackup],
    *,
    store: str,
    ignored_pins: Collection[str] = (),
) -> PruneResult:
    """Delete backups and free unreferenced chunks.

    :raises BlixardError: if the store fails.
    """
    manifest_bytes = await delete_manifests(stores, backups, store=store, ignored_pins=ignored_pins)
    freed = await stores.prune(store)
    return freed._replace(freed_bytes=freed.freed_bytes + manifest_bytes)


async def delete_manifests(
    stores: BackupStores,
    backups: Sequence[VmBackup],
    *,
    store: str,
    ignored_pins: Collection[str] = (),
) -> int:
    """Delete backups, but leave their chunks to a later pruning. Return the bytes freed.

    :param ignored_pins: the IDs of the backups to delete even if they are pinned.
    :raises BlixardError: if the store fails, or if a live restore has just pinned a backup.
    """
    labels = list(map(label_of, backups))

    def delete_unless_pinned(opened: OpenStore) -> int:
        with ExitStack() as stack:
            for label in labels:
                opened.heartbeat_or_abort()
                stack.enter_context(announcing_deletion(opened.directory, label))
            pinned = pinned_ids(opened.directory).difference(ignored_pins)
            if in_use := pinned.intersection(label.id for label in labels):
                raise pinned_error(min(in_use))
            return _delete_manifests(opened, labels)

    async with stores.open_store(store) as handle:
        return await handle.run(delete_unless_pinned)


def _read_listing(store: OpenStore, predicate: Callable[[BackupLabel], bool]) -> BackupListing:
    return read_backups(store, filter(predicate, store.directory.labels()))


def read_backups(store: OpenStore, labels: Iterable[BackupLabel]) -> BackupListing:
    """Return the summaries of these backups. Only new and modified manifests are read. Blocking."""
    backups, unreadable, uncached = list[VmBackup](), {}, dict[BackupLabel, CacheKey]()
    for label, stamp in store.directory.manifest_stamps(labels).items():
        key = CacheKey(f"summary/{label.id}/{label.uuid}", {label: stamp})
        try:
            backups.append(from_stored(_SUMMARY.decode(store.cache.get(key) or b"")))
        except msgspec.DecodeError:  # no entry, or an entry of a later version
            uncached[label] = key
    for heads in store.directory.read_heads(list(uncached)):
        entries = []
        for label, head in heads.items():
            if isinstance(head, CorruptDataError):
                unreadable[label] = f"the manifest {head}"
            else:
                backups.append(head.backup)
                entries.append((uncached[label], msgspec.json.encode(to_stored(head.backup))))
        store.cache.put(*entries)
    backups = oldest_first(
        replace(store.with_owner(backup), store=store.name) for backup in backups
    )
    return BackupListing(tuple(backups), unreadable)


def _save_recorded_findings(
    store: OpenStore, backups: Sequence[VmBackup], state: ClusterState
) -> None:
    saved = read_findings(store.directory)
    for backup in backups:
        label = label_of(backup)
        was_unverified = any(old.kind is FindingKind.SOURCE_UNVERIFIED for old in saved[label])
        for finding in recorded_findings(state, backup) - saved[label]:
            if was_unverified or finding.kind is not FindingKind.SOURCE_VERIFIED:
                store.heartbeat_or_abort()
                add_finding(store.directory, label, finding)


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
    remove_orphaned_findings(store.directory, set(labels))
    return size
