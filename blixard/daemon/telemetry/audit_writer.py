"""Flushes the audit log in batches in the background."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.consensus.storage.files import is_disk_full
from blixard.security.audit.trail import AuditTrail

FLUSH_INTERVAL_SECONDS = 0.2
"""Minimum time between flushes.

Records of state changes survive a crash between flushes: replaying the consensus log at the next
start recreates the records that were not flushed.
"""
DISK_FULL_RETRY_SECONDS = 5.0
"""Delay before a retry when the disk is full."""
INDEX_INTERVAL_SECONDS = 30.0
"""Minimum time between the indexing of two files, each of which takes half a second of CPU time."""
DENIAL_SUMMARY_SECONDS = 3600.0
"""Interval at which a summary of denied read requests is written to the audit log.

The summary says how often each denied read was repeated.

See `blixard.security.audit.denied_reads`.
"""

_log = structlog.get_logger(__name__)


class AuditWriter:
    """Flushes the audit log. Call `start` once, after the log is open."""

    def __init__(
        self, audit_log: AuditTrail, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        """Create the writer without starting it.

        :param on_failure: called when a write fails for a reason other than a full disk. The file's
            contents are then unknown, so the process must exit and replay the consensus log.
        """
        self._audit_log = audit_log
        self._on_failure = on_failure
        self._pending = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the flush task."""
        self._audit_log.on_pending = self._pending.set
        self._pending.set()  # flush the records produced by log replay
        self._task = spawn(self._run(), name="audit", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop, and flush once more."""
        if self._task is None:
            return
        self._task.cancel()
        await asyncio.wait({self._task})
        self._task = None
        await self._flush(self._audit_log.flush_all)

    async def _run(self) -> None:
        now = asyncio.get_running_loop().time
        due = now() + DENIAL_SUMMARY_SECONDS
        index_due = now() + INDEX_INTERVAL_SECONDS
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(due):
                    await self._pending.wait()
            self._pending.clear()
            flush = self._audit_log.flush
            if now() >= due:
                flush, due = self._audit_log.flush_all, now() + DENIAL_SUMMARY_SECONDS
            await asyncio.sleep(await self._flush(flush))
            if now() >= index_due:
                await in_thread(self._audit_log.maintain_indexes)
                index_due = now() + INDEX_INTERVAL_SECONDS

    async def _flush(self, flush: Callable[[], None]) -> float:
        """Flush, and return the seconds to wait before the next flush."""
        try:
            await in_thread(flush)
        except OSError as error:
            if not is_disk_full(error):
                raise
            _log.error("no disk space for the audit log, retrying", error=str(error))
            self._pending.set()
            return DISK_FULL_RETRY_SECONDS
        return FLUSH_INTERVAL_SECONDS
