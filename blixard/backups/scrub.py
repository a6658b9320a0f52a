"""Verifies a node's backup stores periodically.

A scrub reads all packs (the store's data files) in name order, and marks each damaged pack with a
marker file. Then the scrub assesses the backups: it marks the backups that cannot be restored. That
step also finds missing packs and damaged manifests.

Scrubbing a large store takes days, so a scrub runs in time slices. After each slice the position is
saved in the store, so that any node can continue.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable
from functools import partial

import structlog
from msgspec.structs import replace

from blixard.backups.cipher import PLAIN
from blixard.backups.health import ScrubState, StoreHealth, read_health, write_scrub_state
from blixard.backups.lease import LeasePurpose
from blixard.backups.manifest import BackupLabel
from blixard.backups.pack_reader import PackReader
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.backups.stores import BackupStores
from blixard.backups.verifying import DamageAssessor
from blixard.model.errors import BlixardError

_log = structlog.get_logger(__name__)

FIRST_POLL_SECONDS = 15.0
POLL_SECONDS = 300.0
"""How often a node reads a store's marks, and checks whether a scrub is due."""
SLICE_SECONDS = 300.0
REASSESS_MS = 3_600_000
"""How often damaged backups are assessed again.

Backups share chunks, so a new backup of any VM can repair a damaged backup by storing a lost chunk
again.
"""
_CLOCK_SKEW_MS = 600_000


def is_scrub_due(state: ScrubState, now_ms: int, interval_ms: int) -> bool:
    """Return whether a scrub is due or unfinished.

    :param interval_ms: 0 turns scrubs off.
    """
    if not interval_ms:
        return False
    never_scrubbed = not state.finished_at_ms
    return (
        never_scrubbed
        or bool(state.cursor)
        or _has_passed(state.finished_at_ms, now_ms, interval_ms)
    )


def is_assessment_due(health: StoreHealth, now_ms: int) -> bool:
    """Return whether the record of which backups are damaged may be out of date."""
    if health.scrub.assessed_packs != _damage_digest(health):
        return True
    stale = _has_passed(health.scrub.assessed_at_ms, now_ms, REASSESS_MS)
    return stale and bool(health.damaged_backups)


class Scrubber:
    """Scrubs one store, and keeps `BackupStores.health` up to date.

    :param interval_ms: from the end of a scrub to the start of the next; 0 for no scrubs.
    """

    def __init__(
        self,
        stores: BackupStores,
        name: str,
        *,
        interval_ms: int,
        bytes_per_second: int,
        now_ms: Callable[[], int],
    ) -> None:
        self._stores, self._name, self._now_ms = stores, name, now_ms
        self._interval_ms, self._bytes_per_second = interval_ms, bytes_per_second

    async def run(self) -> None:
        """Scrub until cancelled. The first scrub is delayed, so that it adds no load at startup."""
        await asyncio.sleep(FIRST_POLL_SECONDS)
        await self._stores.refresh_health(self._name)
        failing = False
        while True:
            # If two nodes try to take the store's exclusive scrub lease at the same moment, both
            # give up. The jitter keeps them from colliding again at the next poll.
            await asyncio.sleep(POLL_SECONDS * random.uniform(0.8, 1.0))  # noqa: S311 - only jitter
            try:
                while await self.step():
                    pass
                failing = False
            except BlixardError as error:
                # Log only the first failure, because a read-only store fails at every poll.
                if not failing:
                    _log.warning(
                        "failed to scrub a backup store", store=self._name, error=str(error)
                    )
                failing = True
            except (
                OSError,
                RuntimeError,
            ):
                # Running out of file descriptors or threads must not end the daemon.
                _log.exception("failed to start a scrub", store=self._name)

    async def step(self) -> bool:
        """Scrub for one time slice and assess the backups, if due; return whether packs remain.

        :raises BlixardError: if the store cannot be read or written.
        """
        async with self._stores.open_store(self._name) as handle:
            health = await self._refresh_health(handle)
            due = is_scrub_due(health.scrub, self._now_ms(), self._interval_ms)
            if not (due or is_assessment_due(health, self._now_ms())):
                return False
            if not await handle.run(_try_take_scrub_lease):
                return False
            # Read the progress again under the lease: another node may have just finished.
            state = (await self._refresh_health(handle)).scrub
            if due := is_scrub_due(state, self._now_ms(), self._interval_ms):
                state = replace(state, cursor=await self._verify_packs(handle, state.cursor))
            finished = due and not state.cursor
            health = await self._refresh_health(handle)
            if finished or is_assessment_due(health, self._now_ms()):
                await self._assess(handle)
                state = replace(
                    state, assessed_at_ms=self._now_ms(), assessed_packs=_damage_digest(health)
                )
            if finished:
                state = replace(state, finished_at_ms=self._now_ms())
            await handle.run(partial(_save_state, state=state))
            health = await self._refresh_health(handle)
        if finished:
            log = _log.error if health.damaged_backups else _log.info
            log(
                "scrubbed a backup store",
                store=self._name,
                damaged_backups=len(health.damaged_backups),
                damaged_packs=len(health.damaged_packs),
            )
        return due and not finished

    async def _refresh_health(self, handle: StoreHandle) -> StoreHealth:
        health = await handle.run(lambda store: read_health(store.directory))
        self._stores.health[self._name] = health
        return health

    async def _verify_packs(self, handle: StoreHandle, cursor: str) -> str:
        """Verify the packs whose names sort after `cursor`, for one time slice.

        Return the name of the last verified pack, or '' if the scrub has reached the end.
        """
        names = await handle.run(lambda store: store.directory.pack_names())
        deadline = time.monotonic() + SLICE_SECONDS
        for pack in (name for name in names if name > cursor):
            await self._run_throttled(handle, partial(_verify_pack, pack=pack))
            if time.monotonic() >= deadline:
                return pack
        return ""

    async def _assess(self, handle: StoreHandle) -> None:
        # List the backups before the packs are scanned. A backup's packs are written before its
        # manifest, so the scan finds the packs of every listed backup.
        labels = await handle.run(lambda store: store.directory.labels())
        assessor = await handle.run(lambda store: DamageAssessor(store.chunks))
        for label in labels:
            await self._run_throttled(
                handle, partial(_assess_backup, assessor=assessor, label=label)
            )

    async def _run_throttled(self, handle: StoreHandle, read: Callable[[OpenStore], int]) -> None:
        """Call `read`, and then sleep long enough to stay within the rate limit.

        `read` returns the number of bytes that it has read.
        """
        started = time.monotonic()
        seconds = await handle.run(read) / self._bytes_per_second
        await asyncio.sleep(max(0.0, started + seconds - time.monotonic()))


def _has_passed(since_ms: int, now_ms: int, interval_ms: int) -> bool:
    # If `since_ms` is in the future, it came from a wrong clock. Treat the interval as over, so
    # that the wrong time does not postpone a scrub or an assessment.
    return not -_CLOCK_SKEW_MS <= now_ms - since_ms < interval_ms


def _damage_digest(health: StoreHealth) -> str:
    names = " ".join(sorted(health.damaged_packs))
    return PLAIN.digest(names.encode()).hex() if names else ""


def _try_take_scrub_lease(store: OpenStore) -> bool:
    return not store.take_lease(LeasePurpose.SCRUB).other_leases(LeasePurpose.SCRUB)


def _save_state(store: OpenStore, state: ScrubState) -> None:
    assert store.lease is not None
    write_scrub_state(store.directory, store.lease, state)


def _verify_pack(store: OpenStore, pack: str) -> int:
    reader = PackReader(store.directory)
    reader.verify(pack)
    return reader.read_bytes


def _assess_backup(store: OpenStore, assessor: DamageAssessor, label: BackupLabel) -> int:
    before = store.chunks.reader.read_bytes
    assessor.check(label)
    return store.chunks.reader.read_bytes - before
