"""Implements blixard.hypervisor.contract.agent.GuestAgents for the libvirt backend."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager

from blixard.hypervisor.contract.agent import GuestCommand, GuestExit, GuestFile, GuestOutput
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.keyed_queue import uninterrupted
from blixard.hypervisor.libvirt.guest.agent import LibvirtLink, Turns
from blixard.hypervisor.qga import clock, copying, directories
from blixard.hypervisor.qga.running import run_command

LOOKS_MAX = 2
"""Maximum concurrent address queries and clock corrections."""

_TOKEN_BYTES = 8


class LibvirtAgents:
    """Runs guest agent operations for the domains of one libvirtd. See GuestAgents."""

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
            self._turns.link(check_uuid(uuid)),
            self._link(uuid) as link,
            aclosing(run_command(link, command, _token())) as outputs,
        ):
            async for output in outputs:
                yield output

    async def write(self, uuid: str, path: str, mode: int, body: AsyncIterator[bytes]) -> GuestFile:
        """Write a file in a guest."""
        async with self._turns.link(check_uuid(uuid)), self._link(uuid) as link:
            return await copying.write(link, path, mode, body, _token())

    async def read(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """Read a file from a guest."""
        async with (
            self._turns.link(check_uuid(uuid)),
            self._link(uuid) as link,
            aclosing(copying.read(link, path)) as parts,
        ):
            async for part in parts:
                yield part

    async def write_directory(self, uuid: str, path: str, body: AsyncIterator[bytes]) -> GuestFile:
        """Unpack an archive in a guest."""
        async with self._turns.link(check_uuid(uuid)), self._link(uuid) as link:
            return await directories.write(link, path, body, _token())

    async def read_directory(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """Read a guest's directory as an archive."""
        async with (
            self._turns.link(check_uuid(uuid)),
            self._link(uuid) as link,
            aclosing(directories.read(link, path, _token())) as parts,
        ):
            async for part in parts:
                yield part

    async def addresses(self, uuid: str) -> tuple[str, ...]:
        """Return the guest's IP addresses. Does not count toward the session limit."""
        async with self._looking, self._link(uuid) as link:
            return await link.addresses()

    async def catch_up(self, uuid: str) -> float:
        """Correct the clock of a resumed guest. Does not count toward the session limit."""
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
