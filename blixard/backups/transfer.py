"""Copies a disk or file out of a backup store, with checkpoints from which a retry continues."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from functools import partial

from blixard.backups.concurrency import CONCURRENCY, run_concurrently
from blixard.backups.manifest import StoredContent
from blixard.backups.raw_file import RawFile
from blixard.backups.reading import ContentReader, Run, windows
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.contract.checkpoints import DiskWriter
from blixard.model.base import Value

CHECKPOINT_BYTES = 256 << 20
OUTAGE_SECONDS = 900
"""How long a restore waits for a store that is unreachable."""


class Checkpoint(Value, frozen=True):
    """The blocks that have been written. It names no pack, because pruning can move the chunks.

    All block lists below `next_list` are complete. `bitmaps` has the written blocks of later lists,
    in hex. `data_bytes` does not count zeros. `reserved_bytes` is the value that
    `data_bytes` reaches when all preallocated blocks are written.
    """

    next_list: int = 0
    bitmaps: dict[int, str] = {}
    data_bytes: int = 0
    reserved_bytes: int = 0

    @property
    def used_bytes(self) -> int:
        """The space that the file takes up."""
        return max(self.data_bytes, self.reserved_bytes)


def open_reader(store: OpenStore) -> ContentReader:
    """Return the reader for a restore, which waits for the end of an outage. Blocking."""
    store.tolerate_outages(OUTAGE_SECONDS)
    return ContentReader(store.backup_chunks)


class Transfer:
    """One copy. `write` is called concurrently, and for the blocks in any order.

    :param start: what an earlier attempt has written.
    :param save: must make the completed writes durable, and then store the checkpoint.
    """

    def __init__(
        self,
        write: Callable[[list[Run]], Awaitable[None]],
        on_written: Callable[[int], None],
        start: Checkpoint | None = None,
        save: Callable[[Checkpoint], Awaitable[None]] | None = None,
    ) -> None:
        self._write, self._on_written, self._save = write, on_written, save
        start = start or Checkpoint()
        self._next_list = start.next_list
        self._bitmaps = {index: int(bitmap, 16) for index, bitmap in start.bitmaps.items()}
        self._data_bytes = self._saved_bytes = start.data_bytes
        self._reserved_bytes = start.reserved_bytes
        self._save_lock = asyncio.Lock()

    async def run(
        self,
        handle: StoreHandle,
        reader: ContentReader,
        content: StoredContent,
        disk: DiskWriter | RawFile,
    ) -> None:
        """Write the remaining blocks.

        :param disk: is lent to the IO process if possible, which leaves only zeros to `write`.
        :raises CorruptDataError: if the stored data is missing or damaged.
        """
        for window in windows(content, self._next_list):
            await self._copy_window(handle, reader, content, disk, window)
            self._next_list, self._bitmaps = window[-1] + 1, {}
        if self._saved_bytes:
            await self._save_checkpoint()

    async def _copy_window(
        self,
        handle: StoreHandle,
        reader: ContentReader,
        content: StoredContent,
        disk: DiskWriter | RawFile,
        window: list[int],
    ) -> None:
        plan = await handle.run(lambda _: reader.plan_window(content, window, self._bitmaps))
        if await disk.allocate(plan.extents):
            self._reserved_bytes = self._data_bytes + sum(each.length for each in plan.extents)
            if self._saved_bytes:  # A retry must not ask for this space again.
                await self._save_checkpoint()
        with disk.lend() as lent:
            batches = reader.read_window(content, plan, lent)
            await run_concurrently([batches] * CONCURRENCY, partial(self._write_batches, handle))

    async def _write_batches(self, handle: StoreHandle, batches: Iterator[list[Run]]) -> None:
        while runs := await handle.run(lambda _: next(batches, None)):
            await self._write(runs)
            for run in runs:
                self._bitmaps[run.list_index] = self._bitmaps.get(run.list_index, 0) | run.bitmap
            data_bytes = sum(run.length for run in runs if run.data is not None)
            self._data_bytes += data_bytes
            self._on_written(data_bytes)
            await current_job().advance(data_bytes)
            if self._data_bytes - self._saved_bytes >= CHECKPOINT_BYTES:
                await self._save_checkpoint()

    async def _save_checkpoint(self) -> None:
        self._saved_bytes = self._data_bytes
        if self._save is not None:
            async with self._save_lock:
                bitmaps = {index: f"{bitmap:x}" for index, bitmap in self._bitmaps.items()}
                await self._save(
                    Checkpoint(self._next_list, bitmaps, self._data_bytes, self._reserved_bytes)
                )
