"""Implements the source's side of a live or offline migration for the libvirt backend."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from blixard.hypervisor.contract.migration import Berth, Pace, Sent, Sockets, unresponsive
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.libvirt.checkpoints.sessions import Readings
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import unresponsive as hung
from blixard.hypervisor.libvirt.migration import console_history, offline_files
from blixard.hypervisor.libvirt.migration import limits as migration_limits
from blixard.hypervisor.libvirt.migration import live as migration
from blixard.hypervisor.libvirt.migration.offline_transfer import Parting
from blixard.hypervisor.libvirt.migration.source import Departure
from blixard.model.errors import BlixardError, Code

RECALL_SECONDS = 120.0
"""libvirt ends a migration with a lost peer well within this time."""
_LOOK_SECONDS = 0.2


class OutgoingMigrations:
    """Sends domains to other hosts, and controls the migrations that are in progress."""

    def __init__(self, client: LibvirtClient, readings: Readings) -> None:
        self._client = client
        self._readings = readings
        self._departures: dict[str, Departure | Parting] = {}

    async def send(
        self,
        uuid: str,
        berth: Berth,
        sockets: Sockets,
        *,
        pace: Pace,
        told: Callable[[Sent], None],
    ) -> bool:
        check_uuid(uuid)

        async def in_its_turn() -> bool:
            await self._check_responsive(uuid)
            await self._readings.before_change(uuid, "the domain is migrating to another host")
            if berth.live:
                return await self._send_guest(uuid, berth, sockets, pace, told)
            parting = Parting(pace, told)
            files = self._send_files(uuid, berth, sockets, parting)
            return await self._under_way(uuid, parting, files)

        return await self._client.serial.run(uuid, in_its_turn(), cut=True)

    async def set_pace(self, uuid: str, pace: Pace) -> None:
        if (departure := self._departures.get(check_uuid(uuid))) is not None:
            await departure.set_pace(pace)

    async def stop_sending(self, uuid: str) -> bool:
        departure = self._departures.get(check_uuid(uuid))
        return departure is not None and await departure.stop()

    async def recall(self, uuid: str) -> bool:
        check_uuid(uuid)
        return await self._client.serial.run(uuid, self._recall(uuid), cut=True)

    async def why_not_live(self, uuid: str) -> str:
        query = partial(migration.why_not_live, uuid=check_uuid(uuid), owner=self._client.owner)
        await self._check_responsive(uuid)
        return await self._client.guests.call(f"inspect domain {uuid}", query)

    async def _check_responsive(self, uuid: str) -> None:
        if why := await self._why_unresponsive(uuid):
            raise unresponsive(why)

    async def _why_unresponsive(self, uuid: str) -> str:
        query = partial(hung.check, uuid=uuid, owner=self._client.owner)
        return await self._client.connection.call(f"check the QEMU process of domain {uuid}", query)

    async def _send_guest(
        self,
        uuid: str,
        berth: Berth,
        sockets: Sockets,
        pace: Pace,
        told: Callable[[Sent], None],
    ) -> bool:
        find_read = partial(offline_files.only_read, uuid=uuid, owner=self._client.owner)
        if volumes := await self._client.guests.call(
            f"list the read-only volumes of domain {uuid}", find_read
        ):
            parting = Parting(pace, told)
            files = parting.run(sockets.files, volumes, b"", _nothing_more)
            if not await self._under_way(uuid, parting, files):
                return False
        find_log = partial(migration.console_log, uuid=uuid, owner=self._client.owner)
        log = await self._client.guests.call(f"find the console log of domain {uuid}", find_log)
        inspect = partial(migration_limits.workload, uuid=uuid, owner=self._client.owner)
        workload = await self._client.guests.call(f"inspect the disks of domain {uuid}", inspect)
        departure = Departure(
            self._client.uri,
            uuid,
            partial(
                migration.migrate, uuid=uuid, owner=self._client.owner, berth=berth, sockets=sockets
            ),
            pace,
            told,
            workload=workload,
            at_switch=partial(console_history.send, Path(log), sockets),
            why_unresponsive=partial(self._why_unresponsive, uuid),
            timeout_seconds=self._client.timeout_seconds,
        )
        return await self._under_way(uuid, departure, departure.run())

    async def _send_files(
        self, uuid: str, berth: Berth, sockets: Sockets, parting: Parting
    ) -> bool:
        pack = partial(
            offline_files.pack,
            uuid=uuid,
            owner=self._client.owner,
            berth=berth,
            saves=self._client.saves,
        )
        notes, files = await self._client.guests.call(
            f"collect the definition and files of domain {uuid}", pack
        )
        files |= await asyncio.to_thread(offline_files.tpm_files, uuid, self._client.tpm_states)

        async def gone() -> None:
            forget = partial(offline_files.let_go, uuid=uuid, owner=self._client.owner)
            await self._client.guests.call(f"undefine domain {uuid}", forget)

        return await parting.run(sockets.files, files, msgspec.msgpack.encode(notes), gone)

    async def _under_way(
        self, uuid: str, departure: Departure | Parting, work: Coroutine[Any, Any, bool]
    ) -> bool:
        self._departures[uuid] = departure
        try:
            return await work
        finally:
            del self._departures[uuid]

    async def _recall(self, uuid: str) -> bool:
        recall = partial(migration.recall, uuid=uuid, owner=self._client.owner)
        try:
            async with asyncio.timeout(RECALL_SECONDS):
                while True:
                    here = await self._client.guests.call(
                        f"reclaim domain {uuid} after a migration attempt", recall
                    )
                    if here is not None:
                        return here
                    await asyncio.sleep(_LOOK_SECONDS)
        except TimeoutError as error:
            message = f"libvirt is still migrating domain {uuid} after {RECALL_SECONDS:g} s"
            raise BlixardError(Code.UNAVAILABLE, message, retry_after=1.0) from error


async def _nothing_more() -> None:
    """Do nothing after the read-only volumes are sent, because the live migration follows."""
