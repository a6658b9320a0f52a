"""Sends and receives a domain's files in threads that stop when their caller is cancelled."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

import structlog

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.contract.migration import Pace, Sent, Stage
from blixard.hypervisor.disks import offline_stream
from blixard.hypervisor.host.files import translate_os_error
from blixard.hypervisor.host.keyed_queue import uninterrupted
from blixard.hypervisor.libvirt.connection.threads import CallThreads
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

_log = structlog.get_logger(__name__)


class Parting:
    """Sends files to the target. Call `run` once; `stop` aborts it from another task."""

    def __init__(self, pace: Pace, told: Callable[[Sent], None]) -> None:
        self._pace = pace
        self._told = told
        self._stopped = False
        self._over = asyncio.Event()

    async def run(
        self, path: str, files: dict[str, Path], notes: bytes, gone: Callable[[], Awaitable[None]]
    ) -> bool:
        """Send the files. Return False if the transfer was stopped.

        :param path: the socket that is tunnelled to the target.
        :param gone: commits the migration, so that only the target has the domain. The transfer
            cannot be stopped after that.
        """
        loop = asyncio.get_running_loop()
        begun = loop.time()

        def going(done: int, total: int) -> bool:
            sent = Sent(
                stage=Stage.DISKS,
                bytes_done=done,
                bytes_total=total,
                bytes_per_second=int(done / max(loop.time() - begun, 0.001)),
            )
            loop.call_soon_threadsafe(self._told, sent)
            return not self._stopped

        speed = self._pace.mib_per_second << 20
        try:
            with await connected(path) as connection:
                send = partial(
                    offline_stream.send,
                    connection,
                    files,
                    notes,
                    going=going,
                    bytes_per_second=speed,
                )
                if not await in_own_thread(send, connection) or self._stopped:
                    return False
                await gone()
                self._stopped = False
                return True
        finally:
            self._over.set()

    async def stop(self) -> bool:
        """Abort the transfer. Return False if it was too late."""
        self._stopped = True
        await self._over.wait()
        return self._stopped

    async def set_pace(self, pace: Pace) -> None:
        """Do nothing: a file transfer has no downtime and keeps its initial bandwidth limit."""


class Reception:
    """Receives the files of one domain until all have arrived or the receiver is closed.

    `whole` is True once the latest transfer has succeeded.

    :param path: the socket to listen on, in an existing directory.
    :param take_in: processes the received files.
    :param met: called when no further connection is expected.
    :param more: returns whether another transfer follows the given manifest. If omitted, there is
        only one transfer.
    """

    def __init__(
        self,
        path: str,
        place: Callable[[str], Path],
        take_in: Callable[[offline_stream.Letter], Awaitable[None]],
        *,
        met: Callable[[], object],
        more: Callable[[offline_stream.Letter], bool] | None = None,
    ) -> None:
        self.whole = False
        self._met = met
        self._more = more
        self._place = place
        self._take_in = take_in
        self._door = socket.socket(socket.AF_UNIX)
        try:
            self._door.bind(path)
            self._door.listen(1)
            self._door.setblocking(False)
        except OSError as error:
            self._door.close()
            raise translate_os_error(error, f"listening on {path}") from error
        self._task = spawn(self._run(), name=f"files at {path}", on_failure=_defect)

    def end(self) -> None:
        """Stop receiving. Idempotent."""
        self._task.cancel()

    async def close(self) -> None:
        """Stop receiving and wait for the task to end."""
        self.end()
        await asyncio.wait({self._task})

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        with self._door:
            connection, _ = await loop.sock_accept(self._door)
            while self._more is not None:
                letter = await self._serve(connection)
                if letter is not None and not self._more(letter):
                    self._met()
                    return
                connection, _ = await loop.sock_accept(self._door)
        self._met()
        await self._serve(connection)

    async def _serve(self, way: socket.socket) -> offline_stream.Letter | None:
        """Receive one transfer and return its manifest; None if the transfer failed."""
        with way:
            way.setblocking(True)
            letter, problem = None, None
            try:
                try:
                    letter = await in_own_thread(
                        partial(offline_stream.take, way, self._place), way
                    )
                    await self._take_in(letter)
                except BlixardError as error:
                    letter, problem = None, error
                self.whole = problem is None
                await in_own_thread(partial(offline_stream.answer, way, problem), way)
            except BlixardError as error:
                problem = error
            if problem is not None:
                _log.warning("failed to receive a migrating domain: %s", problem)
        return letter


async def in_own_thread(work: Callable[[], T], way: socket.socket) -> T:
    """Run blocking socket work in a thread. Cancellation shuts the socket down."""
    threads = CallThreads("vm-files", 1)
    future = asyncio.wrap_future(threads.submit(work))
    threads.stop()
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        with suppress(OSError):
            way.shutdown(socket.SHUT_RDWR)
        await uninterrupted(_end_of(future))
        raise


async def _end_of(future: asyncio.Future[T]) -> None:
    await asyncio.wait({future})


async def connected(path: str) -> socket.socket:
    """Return a blocking socket connected to the target. Raises UNAVAILABLE."""
    connection = socket.socket(socket.AF_UNIX)
    connection.setblocking(False)
    try:
        await asyncio.get_running_loop().sock_connect(connection, path)
    except OSError as error:
        connection.close()
        message = (
            f"cannot connect to the migration target at {path}: {os.strerror(error.errno or 0)}"
        )
        raise BlixardError(Code.UNAVAILABLE, message, retry_after=1.0) from error
    connection.setblocking(True)
    return connection


def _defect(error: BaseException) -> None:
    _log.error("unexpected error while receiving a migrating domain", exc_info=error)
