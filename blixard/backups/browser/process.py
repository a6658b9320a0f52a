"""Runs the browser for one job, and answers the browser's requests for disk blocks.

The browser is the sandboxed process that parses the file systems in a backup. Nothing that the
browser sends is trusted.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack
from functools import partial

import msgspec
import structlog

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.backups.browser import messages as m
from blixard.backups.manifest import Image, StoredContent
from blixard.backups.packs import CHUNK_BYTES
from blixard.backups.reading import ContentReader
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.backups.transfer import open_reader
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Limits, RunResult, Sandbox, image_sandbox

_log = structlog.get_logger(__name__)

assert m.BLOCK_BYTES == CHUNK_BYTES

SILENCE_SECONDS = 120.0
"""The time limit between two messages from the browser."""
_LISTING_SECONDS = 600
_CONTENT_SECONDS = 86_400
_FAILURE_CODES = {Code.NOT_FOUND, Code.FAILED_PRECONDITION}
_DECODER = msgspec.msgpack.Decoder(m.ReadBlocks | m.Found | m.Data | m.Done | m.Failed)


async def run_browser(
    handle: StoreHandle,
    disk: StoredContent,
    image: Image | None,
    *,
    partition: int,
    path: str,
    wants_content: bool,
) -> AsyncGenerator[m.Found | m.Data | m.Done, None]:
    """Yield `Found`, then any `Data`, and finally `Done`. Closing the generator kills the browser.

    :param image: the backing image of a root disk.
    :raises CorruptDataError: if the backup is damaged.
    :raises BlixardError: if the file does not exist or cannot be read.
    """
    job = m.Job(
        disk.size_bytes, image.format.value if image else "", partition, path, wants_content
    )
    image_file = StoredContent() if image is None else image.content
    blocks = await handle.run(
        open_reader if wants_content else lambda store: ContentReader(store.backup_chunks)
    )
    async with AsyncExitStack() as stack:
        local_end, browser_end = map(stack.enter_context, socket.socketpair())
        reader, writer = await asyncio.open_unix_connection(sock=local_end)
        stack.callback(writer.transport.abort)
        browser = _start(browser_end, _CONTENT_SECONDS if wants_content else _LISTING_SECONDS)
        stack.push_async_callback(cancel_all, browser)
        writer.write(m.encode(job))
        while True:
            try:
                async with asyncio.timeout(SILENCE_SECONDS):
                    await writer.drain()
                    message = await _receive(reader)
            except (EOFError, OSError, ValueError, msgspec.MsgspecError) as error:
                raise _crash_error(browser, error) from error
            if isinstance(message, m.ReadBlocks):
                content = image_file if message.of_image else disk
                read = partial(_read_blocks, blocks, content, message)
                writer.write(m.encode(await handle.run(read)))
            elif isinstance(message, m.Failed):
                raise _reported_error(message)
            else:
                yield message
                if isinstance(message, m.Done):
                    return


def _start(connection: socket.socket, seconds: int) -> asyncio.Task[RunResult]:
    identity = image_sandbox().identity
    ids = () if identity is None else (str(identity.uid), str(identity.gid))
    run = Sandbox(None).run(
        sys.executable,
        ("-B", "-P", "-m", "blixard.backups.browser", str(connection.fileno()), *ids),
        fds=(connection.fileno(),),
        limits=Limits(wall_seconds=seconds, cpu_seconds=seconds, file_bytes=0),
        environment={"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
    )
    # The daemon also holds the browser's end of the socket. Close that descriptor when the browser
    # exits, so that the code that reads the browser's messages gets end-of-file and reports the
    # failure.
    task = spawn(run, name="backup file browser", on_failure=lambda _: None)
    task.add_done_callback(lambda _: connection.close())
    return task


async def _receive(
    reader: asyncio.StreamReader,
) -> m.ReadBlocks | m.Found | m.Data | m.Done | m.Failed:
    (length,) = m.LENGTH.unpack(await reader.readexactly(m.LENGTH.size))
    if length > m.MESSAGE_BYTES_MAX:
        raise ValueError(f"a message of {length} bytes is too long")
    message: m.ReadBlocks | m.Found | m.Data | m.Done | m.Failed
    message = _DECODER.decode(await reader.readexactly(length))
    return message


def _read_blocks(
    blocks: ContentReader, content: StoredContent, request: m.ReadBlocks, _: OpenStore
) -> m.Blocks:
    return blocks.read_blocks(content, request.first, request.count)


def _reported_error(failed: m.Failed) -> BlixardError:
    code = failed.code if failed.code in _FAILURE_CODES else Code.FAILED_PRECONDITION
    message = "".join(filter(str.isprintable, failed.message[:1000]))
    field = failed.field if failed.field in {"path", "partition"} else "disk"
    return BlixardError(code, message, field=field)


def _crash_error(browser: asyncio.Task[RunResult], error: Exception) -> BlixardError:
    cause = repr(error)
    if browser.done() and not browser.cancelled():
        cause = repr(browser.exception() or browser.result())
    _log.warning("the file browser for backups failed", cause=cause)
    return BlixardError(
        Code.FAILED_PRECONDITION,
        "the process that reads the disk's file system crashed or exceeded its limits (see the "
        "node's log): restore the disk with 'blixard vm backup restore-disk', and attach it to a "
        "VM",
        field="disk",
    )
