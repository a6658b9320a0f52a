"""Assembles the fake backend from its mixins, and implements domain definition and removal."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import msgspec

from blixard.aiokit.tasks import cancel_and_raise
from blixard.hypervisor.contract.backend import ACTIVE_STATES, Domain, DomainState, Event
from blixard.hypervisor.contract.events import EventQueue
from blixard.hypervisor.fake import volumes as fake_volumes
from blixard.hypervisor.fake.changes import FakeChanges
from blixard.hypervisor.fake.checkpoints import FakeCheckpoints
from blixard.hypervisor.fake.clones import FakeClones
from blixard.hypervisor.fake.disks import FakeDisks
from blixard.hypervisor.fake.guests import FakeGuests
from blixard.hypervisor.fake.live_copy import FakeLiveCopy
from blixard.hypervisor.fake.machine import apply_resize
from blixard.hypervisor.fake.migration import FakeMigration
from blixard.hypervisor.fake.networks import check_bridges
from blixard.hypervisor.fake.pools import FakePools
from blixard.hypervisor.fake.power import FakePower
from blixard.hypervisor.fake.snapshots import FakeSnapshots
from blixard.hypervisor.fake.streaming import FakeStreaming
from blixard.hypervisor.fake.update import (
    apply_live_changes,
    apply_without_detach,
    not_released_error,
)
from blixard.hypervisor.host.check import (
    check_directory,
    check_dns_names,
    check_domain,
    check_name,
    check_uuid,
)
from blixard.hypervisor.host.domain_dir import prepare_storage, remove_storage
from blixard.model.errors import BlixardError, Code


class FakeBackend(
    FakePower,
    FakeDisks,
    FakeClones,
    FakeGuests,
    FakeSnapshots,
    FakeMigration,
    FakeChanges,
    FakeCheckpoints,
    FakeStreaming,
    FakeLiveCopy,
    FakePools,
):
    """A backend that stores domains as files under ``root``. Only one may be open per directory.

    See `FakeDomains` for the arguments.
    """

    async def open(self) -> None:
        self._inject_fault("open")
        self._records = await asyncio.to_thread(self._store.load)
        self._events = EventQueue()
        self._opened = True
        for uuid, record in self._records.items():
            if record.state is DomainState.STOPPING:
                self._schedule_power_off(uuid, record.boots)

    async def close(self) -> None:
        self._opened = False
        await self.reader_lock.end_all("the backend was closed")
        for uuid in (*self._consoles, *(uuid for uuid, _ in self._displays)):
            self._end_console(uuid)
        await cancel_and_raise(*self._shutdown_tasks)
        self._events.close()

    async def define(self, domain: Domain) -> None:
        check_domain(domain, self._networks.names)
        self._begin_call("define", domain.uuid)
        await self._serial.run(domain.uuid, self._define(domain))

    async def update(self, domain: Domain) -> None:
        check_domain(domain, self._networks.names)
        self._begin_call("update", domain.uuid)
        await self._serial.run(domain.uuid, self._update(domain))

    async def undefine(self, uuid: str, directory: str) -> None:
        check_directory(directory)
        self._begin_call("undefine", check_uuid(uuid))
        await self._serial.run(uuid, self._undefine(uuid, directory))

    async def rename(self, uuid: str, name: str) -> None:
        check_name(name)
        self._begin_call("rename", check_uuid(uuid))
        await self._serial.run(uuid, self._rename(uuid, name))

    async def set_dns_names(self, names: Mapping[str, str]) -> None:
        check_dns_names(names)
        self._begin_call("name_guests")
        self.dns_names = dict(names)

    async def _define(self, domain: Domain) -> None:
        existing = self._records.get(domain.uuid)
        if existing is not None:
            domain = msgspec.structs.replace(domain, name=existing.domain.name)
        self._check_name(domain)
        if existing is not None and existing.domain.directory != domain.directory:
            raise _wrong_directory_error(existing.domain, domain.directory)
        async with prepare_storage(domain, self._create_root_disk):
            self._inject_fault("define:commit", domain.uuid)
            size = await self._root_disk_bytes(domain.overlay.path)
            if existing is None:
                existing = await asyncio.to_thread(self._store.new_record, domain)
            record = msgspec.structs.replace(existing, domain=domain, disk_bytes=size, reverting=0)
            async with self._name_lock:
                self._check_name(domain)
                await self._save(record)

    async def _update(self, domain: Domain) -> None:
        record = self._require_record(domain.uuid)
        if record.state in ACTIVE_STATES and record.booted is not None:
            check_bridges(domain.nics, self._networks, self.faults.has_bridge)
            self._check_network_limit(domain)
            has_balloon = self._has_balloon(domain.uuid)
            if record.booted.disks != domain.disks:
                await self.reader_lock.end(domain.uuid, "a volume is being attached or detached")
            resized = apply_resize(record.booted, domain, has_balloon=has_balloon)
            booted, with_all_disks = (
                apply_live_changes(resized, domain),
                apply_without_detach(resized, domain),
            )
            keeps_disks = len(with_all_disks.disks) > len(booted.disks) and self.faults.keeps_disks(
                domain.uuid
            )
            await asyncio.to_thread(fake_volumes.check_volumes, domain)
            await self._save(
                msgspec.structs.replace(record, booted=with_all_disks if keeps_disks else booted)
            )
            if keeps_disks:
                raise not_released_error(domain, with_all_disks)

    async def _rename(self, uuid: str, name: str) -> None:
        record = self._require_record(uuid)
        domain = msgspec.structs.replace(record.domain, name=name)
        if record.state not in ACTIVE_STATES and record.domain != domain:
            async with self._name_lock:
                self._check_name(domain)
                await self._save(msgspec.structs.replace(record, domain=domain))

    async def undefine_keeping_files(self, uuid: str, directory: str) -> None:
        check_directory(directory)
        self._begin_call("undefine_keeping_files", check_uuid(uuid))
        await self._serial.run(uuid, self._remove_definition(uuid, directory))

    async def _undefine(self, uuid: str, directory: str) -> None:
        await self._remove_definition(uuid, directory)
        await asyncio.to_thread(self._snapshot_files.remove_all, uuid)
        await remove_storage(directory)

    async def _remove_definition(self, uuid: str, directory: str) -> None:
        self._incoming.pop(uuid, None)
        record = self._records.get(uuid)
        if record is not None:
            if record.domain.directory != directory:
                raise _wrong_directory_error(record.domain, directory)
            await self.reader_lock.end(uuid, "the domain is being removed")
            await asyncio.to_thread(self._store.remove, uuid)
            del self._records[uuid]
            self._end_console(uuid)
            self._agents.forget(uuid)
            self._events.put(Event(uuid=uuid))


def _wrong_directory_error(domain: Domain, directory: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"the directory of domain {domain.uuid} is {domain.directory!r}, not {directory!r}",
        field="directory",
    )
