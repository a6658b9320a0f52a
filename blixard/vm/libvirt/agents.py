"""GuestAgents of the libvirt backend."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager

from blixard.vm.agent import GuestCommand, GuestExit, GuestFile, GuestOutput
from blixard.vm.libvirt.agent import LibvirtLink, Turns
from blixard.vm.qga import clock, copying, directories
from blixard.vm.qga.running import run_command
from blixard.vm.serial import uninterrupted

LOOKS_MAX = 2
"""How many guests are asked for their addresses, or given the time, at once."""

_TOKEN_BYTES = 8


class LibvirtAgents:
    """What the agents in the guests of one libvirtd do. See GuestAgents."""

    def __init__(self, uri: str, owner: str, *, timeout_seconds: float) -> None:
        self._uri = uri
        self._owner = owner
        self._timeout_seconds = timeout_seconds
        self._turns = Turns()
        self._looking = asyncio.Semaphore(LOOKS_MAX)

    async def run(
        self, uuid: str, command: GuestCommand
    ) -> AsyncGenerator[GuestOutput | GuestExit, None]:
        """Run a command."""
        async with (
            self._turns.link(uuid),
            self._link(uuid) as link,
            aclosing(run_command(link, command, _token())) as outputs,
        ):
            async for output in outputs:
                yield output

    async def write(self, uuid: str, path: str, mode: int, body: AsyncIterator[bytes]) -> GuestFile:
        """Put a file into a guest."""
        async with self._turns.link(uuid), self._link(uuid) as link:
            return await copying.write(link, path, mode, body, _token())

    async def read(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """A file of a guest."""
        async with (
            self._turns.link(uuid),
            self._link(uuid) as link,
            aclosing(copying.read(link, path)) as parts,
        ):
            async for part in parts:
                yield part

    async def write_directory(self, uuid: str, path: str, body: AsyncIterator[bytes]) -> GuestFile:
        """Unpack an archive in a guest."""
        async with self._turns.link(uuid), self._link(uuid) as link:
            return await directories.write(link, path, body, _token())

    async def read_directory(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """An archive of a directory of a guest."""
        async with (
            self._turns.link(uuid),
            self._link(uuid) as link,
            aclosing(directories.read(link, path, _token())) as parts,
        ):
            async for part in parts:
                yield part

    async def addresses(self, uuid: str) -> tuple[str, ...]:
        """The guest's own addresses. Not counted among the conversations."""
        async with self._looking, self._link(uuid) as link:
            return await link.addresses()

    async def catch_up(self, uuid: str) -> float:
        """Give a guest that stood still the time. Not counted among the conversations."""
        async with self._looking, self._link(uuid) as link:
            return await clock.catch_up(link)

    @asynccontextmanager
    async def _link(self, uuid: str) -> AsyncIterator[LibvirtLink]:
        link = LibvirtLink(self._uri, uuid, self._turns, timeout_seconds=self._timeout_seconds)
        try:
            await link.open(self._owner)
            yield link
        finally:
            await uninterrupted(link.close())


def _token() -> str:
    return secrets.token_hex(_TOKEN_BYTES)
