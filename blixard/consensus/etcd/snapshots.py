"""Stores snapshots of the state in etcd and deletes the log entries that they replace."""

from __future__ import annotations

import asyncio
import hashlib
import secrets
from collections.abc import Callable
from functools import partial

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait_all, spawn
from blixard.aiokit.watermark import Watermark
from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.errors import EtcdError
from blixard.consensus.etcd.layout import Layout, SnapshotPointer, decode_json, encode_json
from blixard.consensus.etcd.options import Options
from blixard.consensus.ports import StateMachine
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


class Snapshotter:
    """Takes snapshots. Any node may take a snapshot, not only the node that writes the log.

    A snapshot is first written in pieces that each fit in an etcd value. One transaction then sets
    the pointer key, which names the current snapshot, and deletes the data that the snapshot
    replaces.

    :param before_snapshot: blocking; see ``before_snapshot`` in `EtcdEngine`.
    :param on_failure: called with an exception that indicates a bug.
    """

    def __init__(
        self,
        client: EtcdClient,
        layout: Layout,
        machine: StateMachine,
        *,
        applied: Watermark,
        options: Options,
        before_snapshot: Callable[[int], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._client = client
        self._layout = layout
        self._machine = machine
        self._applied = applied
        self._options = options
        self._before_snapshot = before_snapshot
        self._on_failure = on_failure
        self._entries = 0
        self._bytes = 0
        self._lock = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()

    def count_applied(self, entries: int, size: int) -> None:
        """Note applied entries and their payload bytes."""
        self._entries += entries
        self._bytes += size

    @property
    def is_due(self) -> bool:
        """Whether a snapshot should start: a threshold is reached and no snapshot is running."""
        return not self._tasks and (
            self._entries >= self._options.snapshot_entries
            or self._bytes >= self._options.snapshot_bytes
        )

    def start(self) -> asyncio.Task[None]:
        """Start a task that takes a snapshot of everything applied so far."""

        def on_error(error: BaseException) -> None:
            if isinstance(error, BlixardError):
                _log.error("failed to take a snapshot", reason=str(error))
            else:
                self._on_failure(error)

        task = spawn(self._take_snapshot(), name="etcd-snapshot", on_failure=on_error)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def stop(self) -> None:
        """Cancel the snapshots in progress. The next snapshot deletes their leftover pieces."""
        await cancel_and_wait_all(self._tasks)

    async def _take_snapshot(self) -> None:
        async with self._lock:
            index, pieces = self._applied.value, self._machine.snapshot()
            self._entries = self._bytes = 0
            try:
                data = await in_thread(lambda: b"".join(pieces))
                await in_thread(lambda: self._before_snapshot(index))
                await self._save(index, data)
            except (OSError, EtcdError) as error:
                raise BlixardError(
                    Code.UNAVAILABLE, f"the snapshot at entry {index} failed: {error}"
                ) from error

    async def _save(self, index: int, data: bytes) -> None:
        """Write the snapshot, and retry if another node publishes an older snapshot meanwhile."""
        while True:
            result = await self._client.retry(partial(self._client.get, self._layout.snapshot))
            pointer_revision = result.items[0].revision if result.items else 0
            if result.items and decode_json(result.items[0], SnapshotPointer).index >= index:
                return
            pointer = await self._write_pieces(index, data)
            if await self._set_current(pointer, pointer_revision):
                _log.info("snapshot_saved", index=index, bytes=len(data), pieces=pointer.pieces)
                return

    async def _write_pieces(self, index: int, data: bytes) -> SnapshotPointer:
        """Write the pieces under a new snapshot ID. They are unused until the pointer is set."""
        name = secrets.token_hex(8)
        size = self._options.piece_bytes
        pieces = [data[at : at + size] for at in range(0, len(data), size)]
        for number, piece in enumerate(pieces):
            put = m.put(self._layout.piece_key(name, number), piece)
            await self._client.retry(partial(self._client.commit, [], [put]))
        digest = await in_thread(lambda: hashlib.sha256(data).hexdigest())
        return SnapshotPointer(name, index, len(pieces), digest)

    async def _set_current(self, pointer: SnapshotPointer, expected_revision: int) -> bool:
        """Make the snapshot current. Return False if another snapshot became current first.

        The same transaction deletes the log up to the snapshot's index, and the pieces of all other
        snapshots.
        """
        layout = self._layout
        first = layout.piece_key(pointer.id, 0)
        outcome = await self._client.retry(
            lambda: self._client.commit(
                [m.modified_at(layout.snapshot, expected_revision)],
                [
                    m.put(layout.snapshot, encode_json(pointer)),
                    m.delete(layout.log, layout.entries_key(pointer.index + 1)),
                    m.delete(layout.pieces, first),
                    m.delete(
                        layout.piece_key(pointer.id, pointer.pieces), m.prefix_end(layout.pieces)
                    ),
                ],
                [m.get(layout.snapshot)],
            )
        )
        return (
            outcome.succeeded
            or decode_json(outcome.reads[0].items[0], SnapshotPointer).id == pointer.id
        )
