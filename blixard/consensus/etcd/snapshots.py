"""Stores snapshots of the state in etcd and deletes the log entries that they replace."""

from __future__ import annotations

import asyncio
import hashlib
import secrets
from collections.abc import Callable
from functools import partial

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.aiokit.watermark import Watermark
from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.errors import EtcdError
from blixard.consensus.etcd.layout import Layout, Pointer, read, write
from blixard.consensus.etcd.options import Options
from blixard.consensus.ports import StateMachine
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


class Snapshots:
    """Takes snapshots, which any node may do.

    The pieces of a snapshot are written first. One transaction then makes the snapshot current and
    deletes the data that it replaces.

    :param before: blocking; see ``before_snapshot`` in `EtcdEngine`.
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
        before: Callable[[int], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._client = client
        self._layout = layout
        self._machine = machine
        self._applied = applied
        self._options = options
        self._before = before
        self._on_failure = on_failure
        self._entries = 0
        self._bytes = 0
        self._making = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()

    def count(self, entries: int, size: int) -> None:
        """Note applied entries and their payload bytes."""
        self._entries += entries
        self._bytes += size

    @property
    def due(self) -> bool:
        """Whether enough has been applied since the last snapshot and none is in progress."""
        return not self._tasks and (
            self._entries >= self._options.snapshot_entries
            or self._bytes >= self._options.snapshot_bytes
        )

    def begin(self) -> asyncio.Task[None]:
        """Start a task that takes a snapshot of everything applied so far."""

        def failed(error: BaseException) -> None:
            if isinstance(error, BlixardError):
                _log.error("failed to take a snapshot", reason=str(error))
            else:
                self._on_failure(error)

        task = spawn(self._make(), name="etcd-snapshot", on_failure=failed)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def end(self) -> None:
        """Cancel the snapshots in progress. The next snapshot deletes their leftover pieces."""
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    async def _make(self) -> None:
        async with self._making:
            index, pieces = self._applied.value, self._machine.snapshot()
            self._entries = self._bytes = 0
            try:
                data = await in_thread(lambda: b"".join(pieces))
                await in_thread(lambda: self._before(index))
                await self._save(index, data)
            except (OSError, EtcdError) as error:
                raise BlixardError(
                    Code.UNAVAILABLE, f"the snapshot at entry {index} failed: {error}"
                ) from error

    async def _save(self, index: int, data: bytes) -> None:
        """Write the snapshot, retrying if an older snapshot concurrently became current."""
        while True:
            found = await self._client.ask(partial(self._client.get, self._layout.snapshot))
            seen = found.items[0].revision if found.items else 0
            if found.items and read(found.items[0], Pointer).index >= index:
                return
            pointer = await self._write_pieces(index, data)
            if await self._switch(pointer, seen):
                _log.info("snapshot_saved", index=index, bytes=len(data), pieces=pointer.pieces)
                return

    async def _write_pieces(self, index: int, data: bytes) -> Pointer:
        """Write the pieces under a new snapshot ID. They are unused until the pointer is set."""
        name = secrets.token_hex(8)
        size = self._options.piece_bytes
        pieces = [data[at : at + size] for at in range(0, len(data), size)]
        for number, piece in enumerate(pieces):
            put = m.put(self._layout.piece(name, number), piece)
            await self._client.ask(partial(self._client.commit, [], [put]))
        digest = await in_thread(lambda: hashlib.sha256(data).hexdigest())
        return Pointer(name, index, len(pieces), digest)

    async def _switch(self, pointer: Pointer, seen: int) -> bool:
        """Make the snapshot current, and delete the log up to its index and all other pieces."""
        layout = self._layout
        first = layout.piece(pointer.id, 0)
        outcome = await self._client.ask(
            lambda: self._client.commit(
                [m.unchanged(layout.snapshot, seen)],
                [
                    m.put(layout.snapshot, write(pointer)),
                    m.delete(layout.log, layout.entries(pointer.index + 1)),
                    m.delete(layout.pieces, first),
                    m.delete(layout.piece(pointer.id, pointer.pieces), m.prefix_end(layout.pieces)),
                ],
                [m.get(layout.snapshot)],
            )
        )
        return outcome.held or read(outcome.reads[0].items[0], Pointer).id == pointer.id
