"""Runs the blocking functions of `offline_stream` in threads that stop with their caller."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

from blixard.aiokit.call_threads import CallThreads
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.disks import offline_stream
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.model.errors import BlixardError

T = TypeVar("T")


async def run_socket_work(work: Callable[[], T], sock: socket.socket) -> T:
    """Run blocking socket work in a thread. Cancellation shuts the socket down."""
    threads = CallThreads("vm-files", 1)
    future = asyncio.wrap_future(threads.submit(work))
    threads.stop()
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)
        await run_uninterrupted(asyncio.wait({future}))
        raise


async def send_file(sock: socket.socket, path: Path, bytes_per_second: int) -> None:
    """Send one file, and return once the target has accepted it. Raises BlixardError."""
    advance, reported_bytes = current_job().advance_from_thread(), 0

    def on_progress(done_bytes: int, _total_bytes: int) -> bool:
        nonlocal reported_bytes
        advance(done_bytes - reported_bytes)
        reported_bytes = done_bytes
        return True

    send = partial(
        offline_stream.send,
        sock,
        {"file": path},
        b"",
        on_progress=on_progress,
        bytes_per_second=bytes_per_second,
    )
    await run_socket_work(send, sock)


async def receive_file(
    sock: socket.socket, path: Path, accept: Callable[[], Awaitable[None]]
) -> None:
    """Receive one file durably, call `accept`, and send the result. Raises BlixardError."""
    problem, job = None, current_job()
    receive = partial(offline_stream.receive, sock, lambda name: path, job.advance_from_thread())
    try:
        async with job.writing(path):
            await run_socket_work(receive, sock)
        await accept()
    except BlixardError as error:
        problem = error
    await run_socket_work(partial(offline_stream.send_reply, sock, problem), sock)
