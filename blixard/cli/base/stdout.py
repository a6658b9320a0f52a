"""Writes bytes to standard output. A write can be cancelled while it waits for a slow reader."""

from __future__ import annotations

import asyncio
import os
import select
import sys
from typing import TextIO


async def write(data: bytes, stream: TextIO | None = None) -> None:
    """Write all of `data` to `stream`, by default standard output.

    :raises OSError: if the write fails.
    """
    fd = (stream or sys.stdout).fileno()
    rest = memoryview(data)
    while rest:
        await _wait_writable(fd)
        # A writable pipe guarantees space for only PIPE_BUF bytes, so a larger write could block.
        rest = rest[os.write(fd, rest[: select.PIPE_BUF]) :]


async def _wait_writable(fd: int) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    try:
        loop.add_writer(fd, ready.set)
    except PermissionError:
        return  # epoll refuses regular files: they are always writable
    try:
        await ready.wait()
    finally:
        loop.remove_writer(fd)
