"""Coalesces the inotify events of one directory into a single wake-up."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from asyncinotify import Inotify, Mask

from blixard.aiokit.tasks import cancel_and_raise

_CHANGED = Mask.CREATE | Mask.MODIFY | Mask.MOVED_TO
_GONE = Mask.DELETE_SELF | Mask.MOVE_SELF | Mask.IGNORED


class FileWatch:
    """Reports to one consumer when a file is created or written. See `watch_files`."""

    def __init__(self, inotify: Inotify) -> None:
        self._wake = asyncio.Event()
        self.reader = asyncio.get_running_loop().create_task(self._read_events(inotify))
        """The task that reads the events. It ends when the directory is deleted or moved."""

    async def changed(self) -> bool:
        """Wait for a change since the last call. Return False if the directory is gone."""
        if not self.reader.done():
            await self._wake.wait()
            self._wake.clear()
        return not self.reader.done()

    def wake(self) -> None:
        """Wake the consumer as if a file had changed."""
        self._wake.set()

    async def _read_events(self, inotify: Inotify) -> None:
        try:
            while not (await inotify.get()).mask & _GONE:
                self.wake()
        finally:
            self.wake()


@asynccontextmanager
async def watch_files(directory: Path) -> AsyncIterator[FileWatch]:
    """Watch the files in a directory during the block.

    :raises OSError: if the directory does not exist, or the host has no inotify watch left.
    """
    with Inotify() as inotify:
        inotify.add_watch(directory, _CHANGED | _GONE)
        watch = FileWatch(inotify)
        try:
            yield watch
        finally:
            await cancel_and_raise(watch.reader)
