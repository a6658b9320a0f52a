"""Verifies this node's replicas at daemon start, periodically, and when damage is suspected.

A scrub runs in short steps and unlocks the replica between steps, so replication continues during a
long scrub. The replicas that are due take turns, so a large replica does not delay the others.

A scrub reads a whole replica and compares each block with its checksum.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

import structlog

from blixard.images.blobs.scrub_plan import pause_seconds
from blixard.model.errors import BlixardError
from blixard.reconcile.replication.ports import ReplicationPorts
from blixard.replication.health import ReplicaHealth

SLICE_BYTES = 64 << 20
BUSY_RETRY_SECONDS = 2.0
"""The retry interval while a transfer is using the replica."""
RETRY_SECONDS = 600.0
"""The retry interval after a check that could not run.

The scrubber also looks for new replicas at this interval.
"""

_log = structlog.get_logger(__name__)


def next_scrub_at(health: ReplicaHealth, now: float, interval_seconds: float) -> float:
    """Return when a replica is scrubbed next, in Unix seconds. Interval 0 means only on request."""
    if health.position is not None or not health.verified_at or health.verified_at > now:
        return now
    return health.verified_at + interval_seconds if interval_seconds else math.inf


class ReplicaScrubber:
    """Runs until cancelled. `ReplicaStore` records and reports any damage that is found."""

    def __init__(self, ports: ReplicationPorts) -> None:
        self._ports = ports
        self._store = ports.vms.replicas
        self._wakeup = asyncio.Event()
        self._unchecked: set[str] = set()
        # Both dicts map a VM's UUID to the monotonic time until which its replica is skipped. A
        # replication transfer clears `_idle_until`, but not `_postponed`, which is the backoff
        # after an error.
        self._idle_until: dict[str, float] = {}
        self._postponed: dict[str, float] = {}

    def wake(self, uuid: str) -> None:
        """Wake the scrubber after a transfer, which may have made the replica due."""
        self._idle_until.pop(uuid, None)
        self._wakeup.set()

    async def run(self) -> None:
        """Check each replica's file structure once, then scrub replicas as they become due.

        Only the scrubs are rate-limited.
        """
        with suppress(BlixardError):  # `_run_round` gets the same error and logs it.
            self._unchecked = await self._store.uuids()
        while True:
            self._wakeup.clear()
            try:
                seconds = await self._run_round()
            except BlixardError as error:
                _log.warning("failed to list the replicas to verify", error=str(error))
                seconds = RETRY_SECONDS
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._wakeup.wait()

    async def _run_round(self) -> float:
        """Do one unit of work for each replica, and return the seconds until the next round."""
        uuids = await self._store.uuids()
        self._unchecked &= uuids
        for times in (self._idle_until, self._postponed):
            for uuid in times.keys() - uuids:
                del times[uuid]
        waits = [RETRY_SECONDS]
        for uuid in sorted(self._unchecked):
            waits.append(await self._run_for_replica(uuid, self._check_files))
        for uuid in sorted(uuids - self._unchecked):
            waits.append(await self._run_for_replica(uuid, self._scrub_slice))
        return min(waits)

    async def _run_for_replica(self, uuid: str, work: Callable[[str], Awaitable[float]]) -> float:
        until = max(self._idle_until.get(uuid, 0.0), self._postponed.get(uuid, 0.0))
        if (wait := until - time.monotonic()) > 0:
            return wait
        self._idle_until[uuid] = 0.0
        try:
            wait = min(await work(uuid), RETRY_SECONDS)
        except BlixardError as error:
            _log.error("failed to verify replica", uuid=uuid, error=str(error))
            self._postponed[uuid] = time.monotonic() + RETRY_SECONDS
            return RETRY_SECONDS
        # The entry is missing if a transfer ended meanwhile and called `wake`.
        if uuid in self._idle_until:
            self._idle_until[uuid] = time.monotonic() + wait
        return wait

    async def _check_files(self, uuid: str) -> float:
        if self._store.is_busy(uuid):
            return BUSY_RETRY_SECONDS
        await self._store.check(uuid, request_scrub=bool(self._ports.scrub_interval_seconds))
        self._unchecked.discard(uuid)
        return 0.0

    async def _scrub_slice(self, uuid: str) -> float:
        if (health := await self._store.health(uuid)) is None:
            return math.inf
        now = time.time()
        if (wait := next_scrub_at(health, now, self._ports.scrub_interval_seconds) - now) > 0:
            return wait
        if self._store.is_busy(uuid):
            return BUSY_RETRY_SECONDS
        began = time.monotonic()
        read_bytes = await self._store.scrub(uuid, SLICE_BYTES)
        self._ports.on_scrubbed(read_bytes)
        rate = self._ports.scrub_bytes_per_second
        await asyncio.sleep(pause_seconds(read_bytes, time.monotonic() - began, rate))
        return 0.0
