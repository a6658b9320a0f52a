"""Measures the disk usage of an image store and reserves space for imports."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.images.blobs import incoming_files
from blixard.images.blobs.errors import free_bytes, storage_errors
from blixard.images.blobs.layout import Layout
from blixard.images.blobs.space import Reservation, SpaceLedger


class StoreSpace:
    """The space accounting of one store.

    :param max_bytes: the limit on the disk usage of all images, or None for no limit.
    """

    def __init__(self, layout: Layout, max_bytes: int | None) -> None:
        self.root = layout.root
        self._layout = layout
        self._ledger = SpaceLedger(layout.root, max_bytes)
        self._counts_usage = max_bytes is not None
        self._reserve_lock = asyncio.Lock()

    async def reserve(
        self, reservation: Reservation, needed_bytes: int, *, wanted_bytes: int = 0
    ) -> None:
        """Reserve space for an upload; see `SpaceLedger.extend`.

        :raises BlixardError: RESOURCE_EXHAUSTED.
        """
        async with self._reserve_lock:
            free, used = await self._measure(self._counts_usage)
            self._ledger.extend(
                reservation,
                needed_bytes,
                wanted_bytes=wanted_bytes,
                free_bytes=free,
                used_bytes=used,
            )
            with storage_errors(self.root, "free up space"):
                await in_thread(
                    lambda: incoming_files.evict_unused(self._layout, self._ledger.pending_bytes)
                )

    def release(self, reservation: Reservation) -> None:
        """Release the space reserved by `reserve`."""
        self._ledger.release(reservation)

    async def usage(self) -> tuple[int, int]:
        """Return the bytes that images use and the bytes still available to images.

        :raises BlixardError: INTERNAL if the file system cannot be queried.
        """
        free, used = await self._measure(True)
        return used, self._ledger.available_bytes(free_bytes=free, used_bytes=used)

    async def _measure(self, count_usage: bool) -> tuple[int, int]:
        """Return the free bytes and the bytes used by images.

        The used bytes are reported as 0 if `count_usage` is false.

        The files of active transfers from other nodes count as used. Such files count as free if
        they have not been written for a while, because `reserve` deletes them when their space is
        needed.
        """

        def measure() -> tuple[int, int]:
            images = self._layout.find_images() if count_usage else ()
            active_bytes, abandoned_bytes = incoming_files.measure(self._layout, time.time())
            used = active_bytes + sum(map(_allocated_bytes, images)) if count_usage else 0
            return free_bytes(self.root) + abandoned_bytes, used

        with storage_errors(self.root, "measure free space"):
            return await in_thread(measure)


def _allocated_bytes(path: Path) -> int:
    try:
        return path.stat().st_blocks * 512
    except FileNotFoundError:  # deleted since it was found
        return 0
