"""Removes orphans: image files that no image record refers to. One cleanup run is a sweep.

An import stores the file first and commits the record afterwards. In between, the file must not be
treated as an orphan, not even by the sweep that follows a failed import of the same content.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import structlog

from blixard.aiokit.watermark import Watch
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.gate import DeletionGate, DeletionRefusedError
from blixard.reconcile.deletion.rules import Cause
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

CATCH_UP_SECONDS = 2.0
"""How long a sweep waits for the newest state.

The daemon's startup and new imports are blocked during that wait.
"""


class ImportTracker:
    """Tracks the imports in progress on this node, and removes orphans when no import is running.

    An orphan that the first sweep finds goes to the trash. This process has seen the deletion or
    the failed import of any later orphan, whose space is therefore freed at once.
    """

    def __init__(self, images: ImageStore, gate: DeletionGate) -> None:
        self._images = images
        self._gate = gate
        self._unexplained: set[str] | None = None
        self._active_imports = 0
        self._needs_sweep = False
        self._sweep_lock = asyncio.Lock()

    @asynccontextmanager
    async def track_import(self) -> AsyncIterator[None]:
        """Keep orphans from being removed while the enclosed import runs.

        The import must commit its record inside the block. If the import fails, a sweep follows.
        """
        async with self._sweep_lock:
            self._active_imports += 1
        recorded = False
        try:
            yield
            recorded = True
        finally:
            self._active_imports -= 1
            self._needs_sweep |= not recorded
            await self._sweep_if_needed()

    async def on_record_deleted(self) -> None:
        """Request a sweep, which removes a deleted record's file unless another record uses it."""
        self._needs_sweep = True
        await self._sweep_if_needed()

    async def watch_deletions(self, watch: Watch) -> None:
        """Watch the state and remove the files of images that were deleted on any node."""
        images = self._state().images
        async for _ in watch(lambda: (self._state().images,)):
            before, images = images, self._state().images
            self._forget_recorded()
            if any(key not in images for key in before):
                await self.on_record_deleted()

    async def sweep(self) -> None:
        """Remove files that have no record. Does nothing during an import or without a quorum.

        :raises BlixardError: INTERNAL when the store cannot be listed.
        """
        async with self._sweep_lock:
            if self._active_imports:
                return
            self._needs_sweep = False
            orphans = [
                stored.sha256
                for stored in await self._images.list()
                if self._state().image_by_content(stored.sha256) is None
            ]
            if self._unexplained is None:
                self._unexplained = set(orphans)
            if not orphans or not await self._catch_up():
                return
            self._forget_recorded()
            for sha256 in orphans:
                cause = Cause.UNRECORDED if sha256 in self._unexplained else Cause.EXPIRED
                await self._remove(sha256, cause)

    def _state(self) -> ClusterState:
        return self._gate.ports.state()

    def _forget_recorded(self) -> None:
        if self._unexplained:
            self._unexplained -= {image.sha256 for image in self._state().images.values()}

    async def _catch_up(self) -> bool:
        """Wait for the newest state; return False, and request another sweep, if that fails.

        After a crash, the local state can lack the record of an import that was acknowledged. A
        sweep based on that state would remove the imported file, which may be the image's only
        replica.
        """
        try:
            async with asyncio.timeout(CATCH_UP_SECONDS):
                await self._gate.ports.read_index()
        except (BlixardError, TimeoutError):
            self._needs_sweep = True
            return False
        return True

    async def _sweep_if_needed(self) -> None:
        if not self._needs_sweep:
            return
        try:
            await self.sweep()
        except BlixardError as error:
            self._needs_sweep = True
            _log.error("failed to scan for orphaned images", error=str(error))

    async def _remove(self, sha256: str, cause: Cause) -> None:
        try:
            async with self._images.claim(sha256) as remove:
                # Check again that no record refers to the file. `claim` has locked the file, so no
                # such record can appear between this check and the removal.
                if self._state().image_by_content(sha256) is None:
                    await self._gate.admit(guest_data.image(self._images.path(sha256)), cause)
                    await remove()
        except DeletionRefusedError as error:
            _log.debug("kept an orphaned image", sha256=sha256, reason=error.message)
        except BlixardError as error:
            self._needs_sweep = True  # the file is in use; the next sweep removes it
            _log.warning(
                "failed to remove orphaned image, will retry", sha256=sha256, error=str(error)
            )
        else:
            _log.info("removed orphaned image", sha256=sha256)
