"""Sends and receives a domain's files in threads that stop when their caller is cancelled."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.contract.migration import MigrationLimits, MigrationProgress, MigrationStage
from blixard.hypervisor.disks import offline_stream
from blixard.hypervisor.disks.socket_work import run_socket_work
from blixard.hypervisor.host.files import translate_os_error
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


class OfflineSender:
    """Sends files to the target. Call `run` once; `stop` aborts it from another task."""

    def __init__(
        self, limits: MigrationLimits, on_progress: Callable[[MigrationProgress], None]
    ) -> None:
        self._limits = limits
        self._on_progress = on_progress
        self._stopped = False
        self._finished = asyncio.Event()

    async def run(
        self, path: str, files: dict[str, Path], notes: bytes, commit: Callable[[], Awaitable[None]]
    ) -> bool:
        """Send the files. Return False if the transfer was stopped.

        :param path: the socket that is tunnelled to the target.
        :param commit: called once the target has accepted the files. For an offline migration, it
            undefines the domain on the source. The transfer cannot be stopped after that.
        """
        loop = asyncio.get_running_loop()
        started_at = loop.time()

        def report_progress(done: int, total: int) -> bool:
            progress = MigrationProgress(
                stage=MigrationStage.DISKS,
                bytes_done=done,
                bytes_total=total,
                bytes_per_second=int(done / max(loop.time() - started_at, 0.001)),
            )
            loop.call_soon_threadsafe(self._on_progress, progress)
            return not self._stopped

        speed = self._limits.mib_per_second << 20
        try:
            with await connect_to_target(path) as connection:
                send = partial(
                    offline_stream.send,
                    connection,
                    files,
                    notes,
                    on_progress=report_progress,
                    bytes_per_second=speed,
                )
                if not await run_socket_work(send, connection) or self._stopped:
                    return False
                await commit()
                self._stopped = False
                return True
        finally:
            self.close()

    def close(self) -> None:
        """Mark the sender as finished, so that `stop` does not wait for `run`. Idempotent.

        Call this if `run` may never be called.
        """
        self._finished.set()

    async def stop(self) -> bool:
        """Abort the transfer. Return False if it was too late."""
        self._stopped = True
        await self._finished.wait()
        return self._stopped

    async def set_migration_limits(self, limits: MigrationLimits) -> None:
        """Do nothing: a file transfer has no downtime and keeps its initial bandwidth limit."""


class OfflineReceiver:
    """Receives the files of one domain until all have arrived or the receiver is closed.

    `is_complete` is True once the latest transfer has succeeded.

    :param path: the socket to listen on, in an existing directory.
    :param on_received: processes the received files.
    :param on_connect: called once the last expected connection has been accepted. With
        `expects_more`, the call comes only after that connection's transfer.
    :param expects_more: returns whether another transfer follows the given manifest. If omitted,
        there is only one transfer.
    """

    def __init__(
        self,
        path: str,
        path_for: Callable[[str], Path],
        on_received: Callable[[offline_stream.TransferManifest], Awaitable[None]],
        *,
        on_connect: Callable[[], object],
        expects_more: Callable[[offline_stream.TransferManifest], bool] | None = None,
    ) -> None:
        self.is_complete = False
        self._on_connect = on_connect
        self._expects_more = expects_more
        self._path_for = path_for
        self._on_received = on_received
        self._listener = socket.socket(socket.AF_UNIX)
        try:
            self._listener.bind(path)
            self._listener.listen(1)
            self._listener.setblocking(False)
        except OSError as error:
            self._listener.close()
            raise translate_os_error(error, f"listening on {path}") from error
        self._task = spawn(self._run(), name=f"files at {path}", on_failure=_log_unexpected_error)

    def end(self) -> None:
        """Stop receiving. Idempotent."""
        self._task.cancel()

    async def close(self) -> None:
        """Stop receiving and wait for the task to end."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        with self._listener:
            connection, _ = await loop.sock_accept(self._listener)
            while self._expects_more is not None:
                manifest = await self._serve(connection)
                if manifest is not None and not self._expects_more(manifest):
                    self._on_connect()
                    return
                connection, _ = await loop.sock_accept(self._listener)
        self._on_connect()
        await self._serve(connection)

    async def _serve(self, sock: socket.socket) -> offline_stream.TransferManifest | None:
        """Receive one transfer and return its manifest; None if the transfer failed."""
        with sock:
            sock.setblocking(True)
            manifest, problem = None, None
            try:
                try:
                    manifest = await run_socket_work(
                        partial(offline_stream.receive, sock, self._path_for), sock
                    )
                    await self._on_received(manifest)
                except BlixardError as error:
                    manifest, problem = None, error
                self.is_complete = problem is None
                await run_socket_work(partial(offline_stream.send_reply, sock, problem), sock)
            except BlixardError as error:
                problem = error
            if problem is not None:
                _log.warning("failed to receive a migrating domain: %s", problem)
        return manifest


async def connect_to_target(path: str) -> socket.socket:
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


def _log_unexpected_error(error: BaseException) -> None:
    _log.error("unexpected error while receiving a migrating domain", exc_info=error)
