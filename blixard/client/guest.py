"""Receives a file that is copied from a guest."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.client.download import FileTarget
from blixard.client.upload import Progress
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code

_MODE_MASK = 0o777  # never accept the set-user-ID, set-group-ID or sticky bit from a guest


async def receive(
    items: AsyncIterator[r.CopyFromVmReply],
    path: Path,
    *,
    overwrite: bool,
    progress: Progress | None,
) -> r.CopyFromVmReply:
    """Write a CopyFromVm stream to a file. Return the last reply, which has the size and mode.

    :raises BlixardError: INTERNAL if the stream is malformed or incomplete. Also raises the errors
        of `FileTarget`.
    """
    first = await anext(items, None)
    if first is None:
        raise BlixardError(Code.INTERNAL, "the daemon sent no data for the file")
    mode = first.mode & _MODE_MASK
    target = await in_thread(
        lambda: FileTarget(path, overwrite=overwrite, mode=mode), undo=FileTarget.discard
    )
    try:
        last = None
        async for item in items:
            if item.done:
                last = item
            else:
                await in_thread(partial(target.write, 0, item.data))
            if progress is not None:
                progress(target.size, first.size_bytes)
        if last is None or target.size != first.size_bytes:
            raise BlixardError(Code.INTERNAL, "the daemon sent only part of the file")
        sha256 = last.sha256
        await in_thread(lambda: target.finish(sha256, doubt="copy it again"))
    finally:
        await in_thread(target.discard)
    return last
