"""Reads, follows and searches the serial console log of a VM."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, aclosing
from pathlib import Path

from blixard.aiokit.filewatch import FileWatch, watch_files
from blixard.aiokit.tasks import cancel_all
from blixard.hypervisor.host.console_log import CHUNK_BYTES, LogReader, newest_start, tail_start
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.services.base.node_context import NodeContext
from blixard.services.guest.migrated_sessions import wait_until_vm_leaves, was_live_migration

FINAL_OUTPUT_SECONDS = 0.2
"""How long to wait for a guest's final output to reach its log."""


class LineSearch:
    """Searches a growing log for a text, reading each byte once. Blocking.

    :param text: a line or part of a line; must not be empty.
    :param offset: the byte offset at which to start.
    :param inode: identifies the log file that `offset` refers to; 0 for the newest file.
    """

    def __init__(self, log: Path, text: str, offset: int, inode: int = 0) -> None:
        self._reader = LogReader(log, offset, inode)
        self._text = text.encode()
        self._carry = b""

    def close(self) -> None:
        """Close the log."""
        self._reader.close()

    def find_line(self) -> str:
        """Return the first line, possibly still incomplete, that contains the text, or ''."""
        while data := self._reader.read():
            self._carry += data
            if (at := self._carry.find(self._text)) >= 0:
                start = self._carry.rfind(b"\n", 0, at) + 1
                end = self._carry.find(b"\n", at)
                line = self._carry[start : end if end >= 0 else len(self._carry)]
                return line.strip().decode(errors="replace")
            self._carry = self._carry[self._carry.rfind(b"\n") + 1 :][-CHUNK_BYTES:]
        return ""


async def read_console(
    node_ctx: NodeContext, uuid: str, request: r.ReadVmConsoleRequest
) -> AsyncIterator[r.ConsoleChunk]:
    """Stream the log from the requested position, in chunks of at most 64 KiB.

    With `follow`, the stream continues until the VM is deleted or migrated. After a migration, the
    last item names the new node. A VM that has never run has an empty log.

    :raises BlixardError: RESOURCE_EXHAUSTED if the host has no inotify watch left for following.
    """
    log = node_ctx.console_log(uuid)
    if request.from_byte:
        start = await asyncio.to_thread(newest_start, log, request.from_byte)
    else:
        start = await asyncio.to_thread(tail_start, log, request.tail_bytes)
    reader = LogReader(log, *start)
    try:
        if not request.follow:
            while data := await asyncio.to_thread(reader.read):
                yield r.ConsoleChunk(data=data)
            return
        if not await _wait_for_directory(node_ctx, uuid):
            return
        vm_left = asyncio.get_running_loop().create_task(wait_until_vm_leaves(node_ctx, uuid))
        try:
            async with aclosing(follow_log(reader, log.parent, vm_left)) as output:
                async for data in output:
                    yield r.ConsoleChunk(data=data)
        finally:
            await cancel_all(vm_left)
        vm = node_ctx.state.vms.get(uuid)
        if vm is not None and vm.node != node_ctx.node:
            # Tell the caller where to continue on the new node, counting from 1. That node starts a
            # new log file after a live migration, and continues this file after an offline
            # migration.
            next_byte = 1 if was_live_migration(node_ctx, uuid) else reader.offset + 1
            yield r.ConsoleChunk(moved_to=vm.node, next_byte=next_byte)
    finally:
        await asyncio.to_thread(reader.close)


async def follow_log(
    reader: LogReader, directory: Path, until: asyncio.Future[None]
) -> AsyncGenerator[bytes, None]:
    """Yield a log's output as it is written.

    The stream ends when the log's directory is removed. Once `until` is done, the stream also ends
    as soon as the output pauses.

    :raises BlixardError: RESOURCE_EXHAUSTED if the host has no inotify watch left.
    """
    async with AsyncExitStack() as stack:
        if (watch := await watch_directory(stack, directory)) is None:
            return
        until.add_done_callback(lambda _: watch.wake())
        changed = True
        while changed:
            while data := await asyncio.to_thread(reader.read):
                yield data
            try:
                async with asyncio.timeout(FINAL_OUTPUT_SECONDS if until.done() else None):
                    changed = await watch.changed()
            except TimeoutError:
                return


async def watch_directory(stack: AsyncExitStack, directory: Path) -> FileWatch | None:
    """Watch a VM's directory until `stack` exits. Return None if the directory does not exist.

    :raises BlixardError: RESOURCE_EXHAUSTED if the host has no inotify watch left.
    """
    try:
        return await stack.enter_async_context(watch_files(directory))
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise BlixardError(
            Code.RESOURCE_EXHAUSTED,
            f"cannot watch {directory}: {error.strerror}; check the host's sysctls "
            "fs.inotify.max_user_instances and fs.inotify.max_user_watches",
            retry_after=1.0,
        ) from error


async def _wait_for_directory(node_ctx: NodeContext, uuid: str) -> bool:
    """Wait until the VM has a directory. Return False if the VM is deleted or the node stops."""
    async for _ in node_ctx.consensus.watch():
        if await asyncio.to_thread(node_ctx.vm_directory(uuid).is_dir):
            return True
        if uuid not in node_ctx.state.vms:
            return False
    return False
