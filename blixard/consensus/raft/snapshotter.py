"""Decides when to snapshot the state, and writes snapshots in the background."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

import structlog

from blixard.aiokit.tasks import spawn
from blixard.aiokit.wakeup import resolve_future
from blixard.consensus.core.errors import Compacted
from blixard.consensus.core.messages import SnapshotMeta
from blixard.consensus.ports import StateMachine
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.runtime import Store, Worker
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


class Snapshotter:
    """Saves snapshots and compacts the log in the background, one snapshot at a time.

    A failed save leaves the log and earlier snapshots unchanged. The count of entries toward the
    next snapshot restarts even after a failure, so that a full disk does not cause a new attempt
    after every batch. A failed fsync halts the engine.

    :param compaction_limit: given a snapshot's index, returns the index up to which the log may be
        compacted.
    :param before_snapshot: called with the snapshot's index. Flushes to disk the files derived from
        Raft entries, such as the audit log, because compacted entries cannot be replayed. Blocking.
    :param log_worker: the log thread.
    :param snapshot_worker: the snapshot thread.
    :param on_failure: called with the exception from a failed sync or a bug.
    """

    def __init__(
        self,
        store: Store,
        machine: StateMachine,
        options: Options,
        *,
        compaction_limit: Callable[[int], int] = lambda index: index,
        before_snapshot: Callable[[int], None],
        log_worker: Worker,
        snapshot_worker: Worker,
        wake: Callable[[], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._store, self._machine = store, machine
        self._options = options
        self._compaction_limit = compaction_limit
        self._before_snapshot = before_snapshot
        self._log_worker, self._snapshot_worker = log_worker, snapshot_worker
        self._wake = wake
        self._on_failure = on_failure
        self._entries = self._bytes = 0
        self._requests: list[asyncio.Future[None]] = []
        self._save_task: asyncio.Task[None] | None = None

    def count_applied(self, entries: int, size: int) -> None:
        """Count applied entries and their payload bytes."""
        self._entries += entries
        self._bytes += size

    @property
    def is_due(self) -> bool:
        """Whether the state should be captured now."""
        return self._save_task is None and bool(
            self._entries >= self._options.snapshot_entries
            or self._bytes >= self._options.snapshot_bytes
            or self._requests
        )

    async def request(self) -> None:
        """Request a snapshot of everything applied so far and wait until it is durable."""
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._requests.append(done)
        self._wake()
        await done

    def start(self, meta: SnapshotMeta) -> None:
        """Start saving the current state, which must be the state after ``meta.index``."""
        pieces = self._machine.snapshot()
        requests, self._requests = self._requests, []
        self._entries = self._bytes = 0
        self._save_task = spawn(
            self._save(meta, pieces, requests),
            name="consensus-snapshot",
            on_failure=self._on_failure,
        )

    async def drain(self) -> None:
        """Wait until the snapshot in progress, if any, has been saved or has failed."""
        if self._save_task is not None:
            await asyncio.wait([self._save_task])

    def fail_pending(self, error: BlixardError) -> None:
        """Fail the pending snapshot requests with ``error``."""
        requests, self._requests = self._requests, []
        _resolve_requests(requests, error)

    async def _save(
        self, meta: SnapshotMeta, pieces: Iterable[bytes], requests: list[asyncio.Future[None]]
    ) -> None:
        failure: BlixardError | None = None
        try:
            await self._snapshot_worker.run(lambda: self._write(meta, pieces))
            until = self._compaction_limit(meta.index)
            await self._log_worker.run(lambda: self._store.compact(until))
        except Compacted:
            _log.info("snapshot_overtaken", index=meta.index)
        except BlixardError as error:
            failure = error
        except OSError as error:
            failure = BlixardError(
                Code.UNAVAILABLE, f"the snapshot at entry {meta.index} failed: {error}"
            )
        except Exception:
            # The engine is about to halt. Requeue the requests so that `fail_pending` fails them.
            self._requests[:0] = requests
            raise
        self._save_task = None
        self._wake()
        if failure is not None:
            _log.error("snapshot_failed", index=meta.index, reason=str(failure))
        _resolve_requests(requests, failure)

    def _write(self, meta: SnapshotMeta, pieces: Iterable[bytes]) -> None:
        self._before_snapshot(meta.index)
        saved = self._store.save_snapshot(meta, pieces)
        _log.info("snapshot_saved", index=meta.index, bytes=saved.ref.size)


def _resolve_requests(requests: list[asyncio.Future[None]], error: BlixardError | None) -> None:
    for request in requests:
        resolve_future(request, None, error)
