"""Coordinates the readers of a domain's disks (clones, checkpoints) and cleans up after them."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from pathlib import Path

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.disks.reader_lock import ReaderHold, ReaderLock
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.libvirt.checkpoints import backup_job
from blixard.hypervisor.libvirt.connection.dedicated import DedicatedPool
from blixard.hypervisor.libvirt.connection.main import Connection
from blixard.model.errors import BlixardError, Code

CLEANUP_RETRY_SECONDS = 5.0

_log = structlog.get_logger(__name__)


class BackupJobs:
    """Allows one backup job per domain, and ensures that no guest's file systems stay frozen.

    `serial` has one lock per domain. `directory` is the path of libvirtd's ``/var/lib/libvirt`` in
    this process.
    """

    def __init__(
        self,
        connection: Connection,
        guest_pool: DedicatedPool,
        serial: KeyedQueue,
        owner: str,
        directory: Path,
    ) -> None:
        self.reader_lock = ReaderLock()
        self.directory = directory
        self._connection = connection
        self._guest_pool = guest_pool
        self._serial = serial
        self._owner = owner
        self._active_uuids: set[str] = set()
        self._cleanup_queue = KeyedQueue()
        self._cleanup_task: asyncio.Task[None] | None = None
        self._cleanup_requested = False
        self._closed = False

    def open(self) -> None:
        """Start cleaning up the freezes and jobs that a previous blixardd left."""
        self._closed = False
        self.schedule_cleanup()

    async def close(self) -> None:
        """End all read sessions, and leave any remaining cleanup to the next blixardd."""
        self._closed = True
        await cancel_and_wait(self._cleanup_task)
        await self.reader_lock.end_all("the daemon is shutting down")

    async def prepare(self, uuid: str, hold: ReaderHold) -> None:
        """Prepare for a job, and register the job's cleanup on `hold`.

        The caller must hold the domain's lock in `serial`.
        """
        await self.clean_up(uuid)
        self._active_uuids.add(uuid)
        hold.cleanup.push_async_callback(self._release, uuid)

    async def interrupt(self, uuid: str, reason: str) -> None:
        """End the domain's read session and job.

        The caller must hold the domain's lock in `serial`, so that no new session starts.
        """
        await self.reader_lock.end(uuid, reason)
        await self.clean_up(uuid)

    async def clean_up(self, uuid: str) -> bool:
        """Thaw the guest and end any abandoned job. Return whether the guest is thawed."""
        return await self._cleanup_queue.run(uuid, self._clean_up(uuid), cancellable=True)

    def schedule_cleanup(self) -> None:
        """Start cleaning up the freezes and jobs left by a blixardd or libvirtd that exited."""
        self._cleanup_requested = True
        if not self._closed and (self._cleanup_task is None or self._cleanup_task.done()):
            self._cleanup_task = spawn(
                self._clean_up_all(), name="thaw", on_failure=_log_unexpected_error
            )

    async def _clean_up(self, uuid: str) -> bool:
        clean_up = partial(
            backup_job.clean_up,
            uuid=uuid,
            owner=self._owner,
            abort_job=uuid not in self._active_uuids,
            directory=self.directory,
        )
        return await self._guest_pool.call(
            f"thaw domain {uuid}", clean_up, timeout_seconds=backup_job.TIMEOUT_SECONDS
        )

    async def _release(self, uuid: str) -> None:
        self._active_uuids.discard(uuid)
        # The cleanup fails while a guest is being forced off. Only a failed retry is a warning.
        with suppress(BlixardError):
            if await self.clean_up(uuid):
                return
        self.schedule_cleanup()

    async def _clean_up_all(self) -> None:
        find = partial(
            backup_job.domains_needing_cleanup, owner=self._owner, directory=self.directory
        )
        while self._cleanup_requested:
            self._cleanup_requested = False
            try:
                uuids = await self._connection.call("list the frozen guests", find)
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE:
                    _log.warning("failed to list the frozen guests: %s", error)
                is_done = False
            else:
                is_done = all(await asyncio.gather(*map(self._lock_and_clean_up, uuids)))
            if not is_done:
                self._cleanup_requested = True
                await asyncio.sleep(CLEANUP_RETRY_SECONDS)

    async def _lock_and_clean_up(self, uuid: str) -> bool:
        try:
            return await self._serial.run(uuid, self._try_clean_up(uuid), cancellable=True)
        except BlixardError:
            # `serial` refuses all work for a guest whose QEMU process is stopped for fencing.
            return False

    async def _try_clean_up(self, uuid: str) -> bool:
        try:
            return await self.clean_up(uuid)
        except BlixardError as error:
            _log.warning("failed to clean up after a backup job of domain %s: %s", uuid, error)
            return False


def _log_unexpected_error(error: BaseException) -> None:
    _log.error("unexpected error while thawing guests", exc_info=error)
