"""Writes the drafts of a live copy, and keeps the source's checkpoints."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.checkpoints import CheckpointBackend, DiskWriter
from blixard.hypervisor.contract.live_copy import LiveDisk
from blixard.hypervisor.disks.clone import check_free_space
from blixard.hypervisor.host.files import file_errors, make_directory
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.live_disks import draft_path
from blixard.hypervisor.host.nvram_tpm import write_or_remove
from blixard.reconcile.live_copy.guest_reads import GuestReads


class DraftWriter:
    """Implements `CopyJob`. `advanced_at` is the monotonic time of the last progress."""

    def __init__(
        self,
        backend: CheckpointBackend,
        files: VmFiles,
        disks: Sequence[LiveDisk],
        reads: GuestReads,
    ) -> None:
        self._backend, self._files, self._disks, self._reads = backend, files, disks, reads
        self.done_bytes = self.total_bytes = 0
        self.advanced_at = time.monotonic()

    async def claim_space(self, needed_bytes: Sequence[int]) -> None:
        def check() -> None:
            totals: Counter[int] = Counter()
            for disk, count in zip(self._disks, needed_bytes, strict=True):
                directory = Path(disk.path).parent
                with file_errors(f"preparing {directory}"):
                    make_directory(directory)
                    totals[device := directory.stat().st_dev] += count
                    check_free_space(directory, totals[device], 0)

        await asyncio.to_thread(check)

    @asynccontextmanager
    async def write_disk(self, disk: int) -> AsyncIterator[DiskWriter]:
        path, size_bytes, base, _ = self._disks[disk]
        if not await self.checkpoint(disk):
            await in_thread(partial(write_or_remove, self._files.copy_checkpoint(disk), b""))
        async with self._backend.write_disk(str(draft_path(path)), size_bytes, base=base) as writer:
            yield writer

    async def checkpoint(self, disk: int) -> bytes:
        note, draft = self._files.copy_checkpoint(disk), draft_path(self._disks[disk].path)
        with file_errors(f"reading {note}"):
            is_valid = await in_thread(lambda: note.exists() and draft.exists())
            return await in_thread(note.read_bytes) if is_valid else b""

    async def save_checkpoint(self, disk: int, writer: DiskWriter, checkpoint: bytes) -> None:
        await writer.flush()
        await in_thread(partial(write_or_remove, self._files.copy_checkpoint(disk), checkpoint))

    async def yield_to_guest(self) -> None:
        await self._reads.wait_until_quiet()

    def report(self, done_bytes: int, total_bytes: int) -> None:
        # Data that a retry copies again is no progress, and must not hide a lasting error.
        if done_bytes > self.done_bytes or total_bytes not in {0, self.total_bytes}:
            self.done_bytes, self.total_bytes = done_bytes, total_bytes
            self.advanced_at = time.monotonic()
