"""Coordinates the readers of a domain's disks (clones, checkpoints) and cleans up after them."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.disks.reader_lock import Turn, Turns
from blixard.hypervisor.host.keyed_queue import SerialWork
from blixard.hypervisor.libvirt.checkpoints import backup_job
from blixard.hypervisor.libvirt.connection.dedicated import Apart
from blixard.hypervisor.libvirt.connection.main import Connection
from blixard.model.errors import BlixardError, Code

SETTLE_AGAIN_SECONDS = 5.0

_log = structlog.get_logger(__name__)


class Jobs:
    """Allows one backup job per domain, and ensures that no guest stays frozen.

    `directory` is the path of libvirtd's ``/var/lib/libvirt`` in this process.
    """

    def __init__(
        self, connection: Connection, guests: Apart, serial: SerialWork, owner: str, directory: Path
    ) -> None:
        self.turns = Turns()
        self.directory = directory
        self._connection = connection
        self._guests = guests
        self._serial = serial
        self._owner = owner
        self._wanted: set[str] = set()
        self._undoing = SerialWork()
        self._settling: asyncio.Task[None] | None = None
        self._again = False
        self._closed = False

    def open(self) -> None:
        """Start cleaning up after a previous daemon."""
        self._closed = False
        self.settle_soon()

    async def close(self) -> None:
        """End all read sessions, and leave any remaining cleanup to the next daemon."""
        self._closed = True
        await cancel_and_wait(self._settling)
        await self.turns.end_all("the daemon is shutting down")

    async def prepare(self, uuid: str, turn: Turn) -> None:
        """Prepare for a job and register its cleanup on `turn`. Needs the domain's serial lock."""
        await self.settle(uuid)
        self._wanted.add(uuid)
        turn.undo.push_async_callback(self._undo, uuid)

    async def make_way(self, uuid: str, why: str) -> None:
        """End the domain's read session and job. Needs its serial lock, so that none starts."""
        await self.turns.end(uuid, why)
        await self.settle(uuid)

    async def settle(self, uuid: str) -> bool:
        """Thaw the guest and end any abandoned job. Return whether the guest is thawed."""
        return await self._undoing.run(uuid, self._settle(uuid), cut=True)

    def settle_soon(self) -> None:
        """Start cleaning up the freezes and jobs left by a daemon or libvirtd that exited."""
        self._again = True
        if not self._closed and (self._settling is None or self._settling.done()):
            self._settling = spawn(self._settle_all(), name="thaw", on_failure=_defect)

    async def _settle(self, uuid: str) -> bool:
        settle = partial(
            backup_job.settle,
            uuid=uuid,
            owner=self._owner,
            end=uuid not in self._wanted,
            directory=self.directory,
        )
        return await self._guests.call(
            f"thaw domain {uuid}", settle, timeout_seconds=backup_job.TIMEOUT_SECONDS
        )

    async def _undo(self, uuid: str) -> None:
        self._wanted.discard(uuid)
        if not await self._try_to_settle(uuid):
            self.settle_soon()

    async def _settle_all(self) -> None:
        find = partial(backup_job.unsettled, owner=self._owner, directory=self.directory)
        while self._again:
            self._again = False
            try:
                uuids = await self._connection.call("list the frozen guests", find)
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE:
                    _log.warning("failed to list the frozen guests: %s", error)
                continue  # this runs again after libvirtd reconnects
            in_turn = (
                self._serial.run(uuid, self._try_to_settle(uuid), cut=True) for uuid in uuids
            )
            if not all(await asyncio.gather(*in_turn)):
                self._again = True
                await asyncio.sleep(SETTLE_AGAIN_SECONDS)

    async def _try_to_settle(self, uuid: str) -> bool:
        try:
            return await self.settle(uuid)
        except BlixardError as error:
            _log.warning("failed to clean up after a backup job of domain %s: %s", uuid, error)
            return False


def _defect(error: BaseException) -> None:
    _log.error("unexpected error while thawing guests", exc_info=error)
