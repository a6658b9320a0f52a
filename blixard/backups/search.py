"""Searches several stores for backups, within a time limit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import NamedTuple

import structlog

from blixard.aiokit.tasks import spawn
from blixard.backups.catalog import VerdictReader, read_backups
from blixard.backups.manifest import BackupLabel
from blixard.backups.store_handle import OpenStore
from blixard.backups.stores import BackupStores
from blixard.model.errors import BlixardError
from blixard.model.vm_backup import VmBackup, oldest_first
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

_BATCH_BACKUPS = 8


class SearchResult(NamedTuple):
    """The backups that were found, oldest first, with their verdicts.

    `unreadable` describes each backup with a damaged manifest. `errors` has the message of each
    store that failed, and `slow_stores` did not answer completely in time.
    """

    backups: list[VmBackup]
    unreadable: list[str]
    errors: dict[str, str]
    slow_stores: tuple[str, ...]

    @property
    def store_warnings(self) -> tuple[str, ...]:
        """A warning for each store whose backups may be missing."""
        reasons = self.errors | dict.fromkeys(self.slow_stores, "the store did not answer in time")
        return tuple(
            f"backups in {store} may be missing from the list: {reasons[store]}"
            for store in sorted(reasons)
        )


async def search_stores(
    stores: BackupStores,
    names: Iterable[str],
    predicate: Callable[[BackupLabel], bool],
    state: ClusterState,
    timeout_seconds: float,
) -> SearchResult:
    """Read the stores concurrently. A slow store contributes its newest backups.

    :param predicate: the filter, which runs in other threads.
    """
    backups, unreadable, errors = list[VmBackup](), list[str](), dict[str, str]()

    def read(store: OpenStore) -> None:
        labels = list(filter(predicate, store.directory.labels()))
        verdicts = VerdictReader(store, labels, state)
        for end in range(len(labels), 0, -_BATCH_BACKUPS):
            listing = read_backups(store, labels[:end][-_BATCH_BACKUPS:])
            backups.extend([verdicts.with_verdict(backup) for backup in listing.backups])
            for label, problem in listing.unreadable.items():
                unreadable.append(f"backup {label.id} in {store.name} is damaged: {problem}")

    async def search(name: str) -> None:
        errors[name] = "internal error: see the daemon's log for details"
        try:
            async with stores.open_store(name) as handle:
                await handle.run(read)
        except BlixardError as error:
            errors[name] = error.message
        else:
            del errors[name]

    tasks = {name: spawn(search(name), name="backups", on_failure=_log_failure) for name in names}
    try:
        if tasks:
            await asyncio.wait(tasks.values(), timeout=timeout_seconds)
    finally:
        # Do not wait for the cancelled tasks, because they may block while they close a hung store.
        slow_stores = tuple(name for name in sorted(tasks) if tasks[name].cancel())
    return SearchResult(
        oldest_first(backups),
        sorted(unreadable),
        {name: message for name, message in errors.items() if name not in slow_stores},
        slow_stores,
    )


def _log_failure(error: BaseException) -> None:
    _log.error("unexpected error while searching for backups", exc_info=error)
