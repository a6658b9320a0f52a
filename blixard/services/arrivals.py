"""Keeps the image store and the image records together: bytes without a record are removed.

Bytes arrive first and are recorded afterwards. In between nobody may take them for leftovers,
not even the clean-up of another import of the same content.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.watermark import Watch
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)


class Arrivals:
    """Imports under way on one node, and the clean-up after them.

    :param needed: blocking; the images without a record that stay all the same.
    """

    def __init__(
        self,
        images: ImageStore,
        state: Callable[[], ClusterState],
        needed: Callable[[], Collection[str]] = frozenset,
    ) -> None:
        self._images = images
        self._state = state
        self._needed = needed
        self._under_way = 0
        self._doubtful = False
        self._sweeping = asyncio.Lock()

    @asynccontextmanager
    async def importing(self) -> AsyncIterator[None]:
        """While bytes arrive and until they are recorded; what then has no record is removed."""
        async with self._sweeping:
            self._under_way += 1
        recorded = False
        try:
            yield
            recorded = True
        finally:
            self._under_way -= 1
            self._doubtful |= not recorded
            await self._sweep_if_doubtful()

    async def forgotten(self) -> None:
        """A record was dropped: remove its bytes, if no other names them."""
        self._doubtful = True
        await self._sweep_if_doubtful()

    async def follow(self, watch: Watch) -> None:
        """Remove the bytes of images that are deleted by a call on another node."""
        images = self._state().images
        async for _ in watch(lambda: (self._state().images,)):
            before, images = images, self._state().images
            if any(key not in images for key in before):
                await self.forgotten()

    async def sweep(self) -> None:
        """Remove what no record names, unless an import is under way; its end will do it then.

        :raises BlixardError: INTERNAL when the store cannot be listed.
        """
        async with self._sweeping:
            if self._under_way:
                return
            self._doubtful = False
            nameless = [
                stored.sha256
                for stored in await self._images.list()
                if self._state().image_by_content(stored.sha256) is None
            ]
            needed = await in_thread(self._needed) if nameless else ()
            for sha256 in nameless:
                if sha256 not in needed:
                    await self._remove(sha256)

    async def _sweep_if_doubtful(self) -> None:
        if not self._doubtful:
            return
        try:
            await self.sweep()
        except BlixardError as error:
            self._doubtful = True
            _log.error("cannot look for images without a record", error=str(error))

    async def _remove(self, sha256: str) -> None:
        try:
            async with self._images.claim(sha256) as remove:
                # Again, now that nobody can say any more that it is here.
                if self._state().image_by_content(sha256) is None:
                    await remove()
        except BlixardError as error:
            self._doubtful = True  # held: the next clean-up takes it
            _log.warning("cannot remove an image yet", sha256=sha256, error=str(error))
        else:
            _log.info("removed an image that no record names", sha256=sha256)
