"""Assembles the fake backend from its mixins, and implements domain definition and removal."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path

import msgspec

from blixard.hypervisor.contract.adoption import Left, discardable
from blixard.hypervisor.contract.backend import ON, Domain, DomainState, Event
from blixard.hypervisor.contract.events import EventQueue
from blixard.hypervisor.fake import volumes as fake_volumes
from blixard.hypervisor.fake.checkpoints import FakeCheckpoints
from blixard.hypervisor.fake.clones import FakeClones
from blixard.hypervisor.fake.disks import FakeDisks
from blixard.hypervisor.fake.guests import FakeGuests
from blixard.hypervisor.fake.machine import resized
from blixard.hypervisor.fake.migration import FakeMigration
from blixard.hypervisor.fake.networks import check_bridges
from blixard.hypervisor.fake.overlay import make_placeholder, placeholder_bytes
from blixard.hypervisor.fake.power import FakePower
from blixard.hypervisor.fake.snapshots import FakeSnapshots
from blixard.hypervisor.fake.store import Record
from blixard.hypervisor.fake.update import changed_live, holding_on, not_let_go
from blixard.hypervisor.host.check import (
    check_directory,
    check_domain,
    check_name,
    check_names,
    check_uuid,
)
from blixard.hypervisor.host.domain_dir import prepared_storage, remove_storage
from blixard.model.errors import BlixardError, Code


class FakeBackend(
    FakePower, FakeDisks, FakeClones, FakeGuests, FakeSnapshots, FakeMigration, FakeCheckpoints
):
    """A backend that stores domains as files under ``root``. Only one may be open per directory.

    See `FakeDomains` for the arguments.
    """

    async def open(self) -> None:
        self._inject("open")
        self._records = await asyncio.to_thread(self._store.load)
        self._events = EventQueue()
        self._opened = True
        for uuid, record in self._records.items():
            if record.state is DomainState.STOPPING:
                self._let_power_off(uuid, record.boots)

    async def close(self) -> None:
        self._opened = False
        await self.turns.end_all("the backend was closed")
        for uuid in (*self._consoles, *(uuid for uuid, _ in self._displays)):
            self._end_console(uuid)
        for guest in self._guests:
            guest.cancel()
        for outcome in await asyncio.gather(*self._guests, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome
        self._events.close()

    async def define(self, domain: Domain) -> None:
        check_domain(domain, self._networks.names)
        self._enter("define", domain.uuid)
        await self._serial.run(domain.uuid, self._define(domain))

    async def update(self, domain: Domain) -> None:
        check_domain(domain, self._networks.names)
        self._enter("update", domain.uuid)
        await self._serial.run(domain.uuid, self._update(domain))

    async def undefine(self, uuid: str, directory: str) -> None:
        check_directory(directory)
        self._enter("undefine", check_uuid(uuid))
        await self._serial.run(uuid, self._undefine(uuid, directory))

    async def rename(self, uuid: str, name: str) -> None:
        check_name(name)
        self._enter("rename", check_uuid(uuid))
        await self._serial.run(uuid, self._rename(uuid, name))

    async def name_guests(self, names: Mapping[str, str]) -> None:
        check_names(names)
        self._enter("name_guests")
        self.names = dict(names)

    async def _define(self, domain: Domain) -> None:
        known = self._records.get(domain.uuid)
        if known is not None:
            domain = msgspec.structs.replace(domain, name=known.domain.name)
        self._check_name(domain)
        if known is not None and known.domain.directory != domain.directory:
            raise _other_directory(known.domain, domain.directory)
        async with prepared_storage(domain, make_placeholder):
            self._inject("define:commit", domain.uuid)
            size = await asyncio.to_thread(placeholder_bytes, Path(domain.overlay.path))
            record = msgspec.structs.replace(
                known or Record(domain=domain), domain=domain, disk_bytes=size, reverting=0
            )
            async with self._naming:
                self._check_name(domain)
                await self._save(record)

    async def _update(self, domain: Domain) -> None:
        record = self._record(domain.uuid)
        if record.state in ON and record.booted is not None:
            check_bridges(domain.nics, self._networks, self.faults.has_bridge)
            balloon = self._has_balloon(domain.uuid)
            if record.booted.disks != domain.disks:
                await self.turns.end(domain.uuid, "a volume is being attached or detached")
            before = resized(record.booted, domain, has_balloon=balloon)
            booted, held = changed_live(before, domain), holding_on(before, domain)
            keeps = len(held.disks) > len(booted.disks) and self.faults.keeps_disks(domain.uuid)
            await asyncio.to_thread(fake_volumes.check_volumes, domain)
            await self._save(msgspec.structs.replace(record, booted=held if keeps else booted))
            if keeps:
                raise not_let_go(domain, held)

    async def _rename(self, uuid: str, name: str) -> None:
        record = self._record(uuid)
        domain = msgspec.structs.replace(record.domain, name=name)
        if record.state not in ON and record.domain != domain:
            async with self._naming:
                self._check_name(domain)
                await self._save(msgspec.structs.replace(record, domain=domain))

    async def discard_foreign(self, name: str, left: Left) -> None:
        self._enter("discard_foreign")
        found = discardable(await self.foreign(left), name)
        record = self._record(found.uuid)
        if record.state in ON:
            message = f"domain {name} is running: shut it down first"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="domain")
        await self._undefine(found.uuid, record.domain.directory)

    async def _undefine(self, uuid: str, directory: str) -> None:
        self._expected.pop(uuid, None)
        record = self._records.get(uuid)
        if record is not None:
            if record.domain.directory != directory:
                raise _other_directory(record.domain, directory)
            await self.turns.end(uuid, "the domain is being removed")
            await asyncio.to_thread(self._snapshot_files.remove_all, uuid)
            await asyncio.to_thread(self._store.remove, uuid)
            del self._records[uuid]
            self._end_console(uuid)
            self._agents.forget(uuid)
            self._events.put(Event(uuid=uuid))
        await remove_storage(directory)


def _other_directory(domain: Domain, directory: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"the directory of domain {domain.uuid} is {domain.directory!r}, not {directory!r}",
        field="directory",
    )
