"""Implements guest access in the fake backend: console, display, commands and files."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence

from blixard.hypervisor.contract.agent import GuestCommand, GuestExit, GuestFile, GuestOutput
from blixard.hypervisor.contract.backend import ACTIVE_STATES, ConsoleStream
from blixard.hypervisor.contract.display import DisplayStream
from blixard.hypervisor.fake.console import FakeConsole
from blixard.hypervisor.fake.display import FakeDisplay
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.host.check import check_uuid
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Graphics


class FakeGuests(FakeDomains):
    """The console, display and guest agent methods of `FakeBackend`."""

    async def console(self, uuid: str, *, force: bool = False) -> ConsoleStream:
        self._begin_call("console", check_uuid(uuid))
        record = self._require_record(uuid)
        if record.state not in ACTIVE_STATES:
            raise BlixardError(
                Code.FAILED_PRECONDITION, f"domain {uuid} is not running, so it has no console"
            )
        existing = self._consoles.get(uuid)
        if existing is not None and not existing.has_ended:
            if not force:
                raise BlixardError(
                    Code.FAILED_PRECONDITION, f"the console of domain {uuid} is already open"
                )
            existing.end()
        domain = record.booted or record.domain

        async def log(data: bytes) -> None:
            await asyncio.to_thread(self._store.log_output, domain, data)

        self._consoles[uuid] = console = FakeConsole(uuid, log)
        return console

    async def display(self, uuid: str) -> DisplayStream:
        self._begin_call("display", check_uuid(uuid))
        record = self._require_record(uuid)
        if record.state not in ACTIVE_STATES:
            raise BlixardError(
                Code.FAILED_PRECONDITION, f"domain {uuid} is not running, so it has no display"
            )
        if (record.booted or record.domain).graphics is Graphics.NONE:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"domain {uuid} was started without a display",
                field="graphics",
            )
        self._displays = [entry for entry in self._displays if not entry[1].has_ended]
        self._displays.append((uuid, display := FakeDisplay(record.domain.name)))
        return display

    def run_in_guest(
        self, uuid: str, command: GuestCommand
    ) -> AsyncGenerator[GuestOutput | GuestExit, None]:
        self._begin_call("run_in_guest", check_uuid(uuid))
        return self._agents.run_in_guest(uuid, command)

    async def write_to_guest(
        self, uuid: str, path: str, mode: int, body: AsyncIterator[bytes]
    ) -> GuestFile:
        self._begin_call("write_to_guest", check_uuid(uuid))
        return await self._agents.write_to_guest(uuid, path, mode, body)

    def read_from_guest(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        self._begin_call("read_from_guest", check_uuid(uuid))
        return self._agents.read_from_guest(uuid, path)

    async def write_directory(self, uuid: str, path: str, body: AsyncIterator[bytes]) -> GuestFile:
        self._begin_call("write_directory", check_uuid(uuid))
        return await self._agents.write_directory(uuid, path, body)

    def read_directory(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        self._begin_call("read_directory", check_uuid(uuid))
        return self._agents.read_directory(uuid, path)

    async def read_ssh_keys(self, uuid: str, user: str) -> tuple[str, ...]:
        self._begin_call("read_ssh_keys", check_uuid(uuid))
        return self._agents.read_ssh_keys(uuid, user)

    async def change_ssh_keys(
        self, uuid: str, user: str, *, add: Sequence[str] = (), remove: Sequence[str] = ()
    ) -> None:
        self._begin_call("change_ssh_keys", check_uuid(uuid))
        self._agents.change_ssh_keys(uuid, user, add, remove)

    async def set_password(self, uuid: str, user: str, password: str, *, is_hash: bool) -> None:
        self._begin_call("set_password", check_uuid(uuid))
        self._agents.set_password(uuid, user, password)
