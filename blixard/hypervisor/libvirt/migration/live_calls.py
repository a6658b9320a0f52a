"""Implements blixard.hypervisor.contract.migration for the libvirt backend."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.migration import Berth, Pace, Sent, Sockets, unresponsive
from blixard.hypervisor.disks.overlay import ensure_overlay
from blixard.hypervisor.disks.volume_files import create_volume, remove_volume
from blixard.hypervisor.host import migration_sockets
from blixard.hypervisor.host.check import check_domain, check_uuid
from blixard.hypervisor.host.domain_dir import prepared_storage, remove_storage
from blixard.hypervisor.host.files import make_directory, supports_direct_io
from blixard.hypervisor.host.keyed_queue import SerialWork
from blixard.hypervisor.libvirt.checkpoints.sessions import Readings
from blixard.hypervisor.libvirt.connection.dedicated import Apart
from blixard.hypervisor.libvirt.connection.main import Connection
from blixard.hypervisor.libvirt.domain import lifecycle as domains
from blixard.hypervisor.libvirt.domain import tpm_state
from blixard.hypervisor.libvirt.domain import unresponsive as hung
from blixard.hypervisor.libvirt.guest.time_sync import Clocks
from blixard.hypervisor.libvirt.migration import console_history, offline_files
from blixard.hypervisor.libvirt.migration import limits as migration_limits
from blixard.hypervisor.libvirt.migration import live as migration
from blixard.hypervisor.libvirt.migration.offline_calls import OfflineCalls
from blixard.hypervisor.libvirt.migration.offline_transfer import Parting
from blixard.hypervisor.libvirt.migration.source import Departure
from blixard.hypervisor.libvirt.networks.address_watch import AddressWatch
from blixard.hypervisor.libvirt.networks.host import prepare
from blixard.hypervisor.libvirt.xml.nics import card, kept_addresses
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code

RECALL_SECONDS = 120.0
"""libvirt ends a migration with a lost peer well within this time."""
_LOOK_SECONDS = 0.2


class MigrationCalls(OfflineCalls):
    """A mixin of LibvirtBackend, which sets the attributes."""

    _connection: Connection
    _guests: Apart
    _ends: Apart
    _serial: SerialWork
    _readings: Readings
    _owner: str
    _uri: str
    _call_timeout_seconds: float
    _networks: NetworkTable
    _departures: dict[str, Departure | Parting]
    _addresses: AddressWatch
    _clocks: Clocks
    _ours: set[str]
    _ways: dict[str, Sockets]

    async def receive(
        self,
        domain: Domain,
        volume_bytes: Mapping[str, int],
        sockets: Sockets,
        *,
        live: bool = True,
    ) -> Berth:
        check_domain(domain, self._networks.names)
        work = self._receive(domain, volume_bytes, sockets, live=live)
        return await self._serial.run(domain.uuid, work)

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
            await self._readings.before_change(uuid, "the domain moves to another host")
            if berth.live:
                return await self._send_guest(uuid, berth, sockets, pace, told)
            parting = Parting(pace, told)
            files = self._send_files(uuid, berth, sockets, parting)
            return await self._under_way(uuid, parting, files)

        return await self._serial.run(uuid, in_its_turn(), cut=True)

    async def set_pace(self, uuid: str, pace: Pace) -> None:
        if (departure := self._departures.get(check_uuid(uuid))) is not None:
            await departure.set_pace(pace)

    async def stop_sending(self, uuid: str) -> bool:
        departure = self._departures.get(check_uuid(uuid))
        return departure is not None and await departure.stop()

    async def recall(self, uuid: str) -> bool:
        check_uuid(uuid)
        return await self._serial.run(uuid, self._recall(uuid), cut=True)

    async def has_arrived(self, uuid: str, *, persist: bool = True) -> bool:
        check_uuid(uuid)
        query = partial(migration.has_arrived, uuid=uuid, owner=self._owner, persist=persist)
        if (reception := self._receptions.get(uuid)) is not None and not reception.whole:
            return False
        return await self._guests.call(f"look for domain {uuid}", query)

    async def why_not_live(self, uuid: str) -> str:
        query = partial(migration.why_not_live, uuid=check_uuid(uuid), owner=self._owner)
        await self._check_responsive(uuid)
        return await self._guests.call(f"look at domain {uuid}", query)

    async def _check_responsive(self, uuid: str) -> None:
        if why := await self._why_unresponsive(uuid):
            raise unresponsive(why)

    async def _why_unresponsive(self, uuid: str) -> str:
        query = partial(hung.check, uuid=uuid, owner=self._owner)
        return await self._connection.call(f"look at the process of domain {uuid}", query)

    async def _send_guest(
        self,
        uuid: str,
        berth: Berth,
        sockets: Sockets,
        pace: Pace,
        told: Callable[[Sent], None],
    ) -> bool:
        find_read = partial(offline_files.only_read, uuid=uuid, owner=self._owner)
        if volumes := await self._guests.call(f"look at the disks of domain {uuid}", find_read):
            parting = Parting(pace, told)
            files = parting.run(sockets.files, volumes, b"", _nothing_more)
            if not await self._under_way(uuid, parting, files):
                return False
        find_log = partial(migration.console_log, uuid=uuid, owner=self._owner)
        log = await self._guests.call(f"look for the log of domain {uuid}", find_log)
        inspect = partial(migration_limits.workload, uuid=uuid, owner=self._owner)
        workload = await self._guests.call(f"inspect the disks of domain {uuid}", inspect)
        departure = Departure(
            self._uri,
            uuid,
            partial(migration.migrate, uuid=uuid, owner=self._owner, berth=berth, sockets=sockets),
            pace,
            told,
            workload=workload,
            at_switch=partial(console_history.send, Path(log), sockets),
            why_unresponsive=partial(self._why_unresponsive, uuid),
            timeout_seconds=self._call_timeout_seconds,
        )
        return await self._under_way(uuid, departure, departure.run())

    async def _under_way(
        self, uuid: str, departure: Departure | Parting, work: Coroutine[Any, Any, bool]
    ) -> bool:
        self._departures[uuid] = departure
        try:
            return await work
        finally:
            del self._departures[uuid]

    async def _recall(self, uuid: str) -> bool:
        recall = partial(migration.recall, uuid=uuid, owner=self._owner)
        try:
            async with asyncio.timeout(RECALL_SECONDS):
                while True:
                    here = await self._guests.call(f"recall domain {uuid}", recall)
                    if here is not None:
                        return here
                    await asyncio.sleep(_LOOK_SECONDS)
        except TimeoutError as error:
            message = f"libvirt still moves domain {uuid} after {RECALL_SECONDS:g} s"
            raise BlixardError(Code.UNAVAILABLE, message, retry_after=1.0) from error

    async def _receive(
        self, domain: Domain, volume_bytes: Mapping[str, int], sockets: Sockets, *, live: bool
    ) -> Berth:
        await self._close_way(domain.uuid)
        free = partial(migration.check_free, uuid=domain.uuid, owner=self._owner)
        await self._connection.call(f"look for domain {domain.uuid}", free)
        remove = partial(
            domains.undefine,
            uuid=domain.uuid,
            directory=domain.directory,
            owner=self._owner,
            network=self._networks.nat_name,
        )
        await self._ends.call(f"remove what is left of domain {domain.uuid}", remove)
        await remove_storage(domain.directory)
        await asyncio.to_thread(tpm_state.remove, domain.uuid, self.tpm_states)
        await asyncio.to_thread(tpm_state.prepare, domain, self.tpm_states)
        cards = {nic.mac: card(nic, self._networks) for nic in domain.nics}
        make_ready = partial(
            prepare,
            cards=cards.values(),
            table=self._networks,
            owner=self._owner,
            addresses=kept_addresses(domain.nics),
        )
        await self._guests.call("prepare the networks", make_ready)
        self._addresses.owns(domain.uuid, cards)
        berth = Berth(
            name=domain.name,
            directory=domain.directory,
            base_path=domain.overlay.base_path,
            cdrom_path="" if domain.cdrom is None else domain.cdrom.path,
            drivers_path="" if domain.drivers is None else domain.drivers.path,
            volumes={disk.name: disk.path for disk in domain.disks},
            cards={mac: (nic_card.kind, nic_card.source) for mac, nic_card in cards.items()},
            owner=self._owner,
            direct_io=await asyncio.to_thread(_direct_io, domain),
            live=live,
        )
        await self._make_way(domain.uuid, sockets)
        self._ours.add(domain.uuid)
        if live:
            self._clocks.stands_still(domain.uuid)  # its clock will lag after the downtime
            await self._make_disks(domain, volume_bytes)
            self._expect_history(domain, sockets)
        else:
            await self._expect_files(domain, berth, sockets)
        return berth

    async def _make_disks(self, domain: Domain, volume_bytes: Mapping[str, int]) -> None:
        """Create empty disks for the migration to fill."""
        async with prepared_storage(domain, ensure_overlay):
            for disk in domain.disks:
                await asyncio.to_thread(remove_volume, Path(disk.path))
                await create_volume(Path(disk.path), volume_bytes[disk.name])

    async def _make_way(self, uuid: str, sockets: Sockets) -> None:
        self._ways[uuid] = sockets
        uid, gid = await self._connection.call("tell who runs guests", migration.process_owner)
        await asyncio.to_thread(migration_sockets.make_directory, sockets, uid=uid, gid=gid)

    async def _close_way(self, uuid: str) -> None:
        """Stop receiving for the domain and remove its migration sockets."""
        await self._expect_no_more(uuid)
        if (sockets := self._ways.pop(uuid, None)) is not None:
            await asyncio.to_thread(migration_sockets.remove, sockets)


async def _nothing_more() -> None:
    """Do nothing after the read-only volumes are sent, because the live migration follows."""


def _direct_io(domain: Domain) -> bool:
    """Return whether O_DIRECT works for the base image and the future disks' directories."""
    places = {Path(domain.directory).parent, *(Path(disk.path).parent for disk in domain.disks)}
    with ExitStack() as probes:
        files = [Path(domain.overlay.base_path)]
        for place in places:
            make_directory(place)
            files.append(Path(probes.enter_context(NamedTemporaryFile(dir=place)).name))
        return supports_direct_io(*files)
