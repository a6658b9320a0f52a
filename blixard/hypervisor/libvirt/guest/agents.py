"""Implements blixard.hypervisor.contract.agent.GuestAgentBackend for the libvirt backend."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager

from blixard.hypervisor.contract.agent import GuestCommand, GuestExit, GuestFile, GuestOutput
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.libvirt.guest.agent import AgentLimiter, LibvirtAgentSession
from blixard.hypervisor.qga import clock, directories, file_copy, logins
from blixard.hypervisor.qga.commands import run_command

BACKGROUND_CALLS_MAX = 2
"""Maximum concurrent address queries and clock corrections."""

_TOKEN_BYTES = 8


class LibvirtAgents:
    """Runs guest agent operations for the domains of one libvirtd. See GuestAgentBackend.

    :param check: raises BlixardError for the UUID of a guest that must not be contacted.
    """

    def __init__(
        self,
        uri: str,
        owner: str,
        *,
        timeout_seconds: float,
        check: Callable[[str], None] = lambda uuid: None,
    ) -> None:
        self._check = check
        self._uri = uri
        self._owner = owner
        self._timeout_seconds = timeout_seconds
        self._limiter = AgentLimiter()
        self._background_slots = asyncio.Semaphore(BACKGROUND_CALLS_MAX)

    async def run(
        self, uuid: str, command: GuestCommand
    ) -> AsyncGenerator[GuestOutput | GuestExit, None]:
        """Run a command."""
        async with (
            self._limiter.session_slot(check_uuid(uuid)),
            self._open_session(uuid) as session,
            aclosing(run_command(session, command, _new_token())) as outputs,
        ):
            async for output in outputs:
                yield output

    async def write(self, uuid: str, path: str, mode: int, body: AsyncIterator[bytes]) -> GuestFile:
        """Write a file in a guest."""
        async with (
            self._limiter.session_slot(check_uuid(uuid)),
            self._open_session(uuid) as session,
        ):
            return await file_copy.write(session, path, mode, body, _new_token())

    async def read(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """Read a file from a guest."""
        async with (
            self._limiter.session_slot(check_uuid(uuid)),
            self._open_session(uuid) as session,
            aclosing(file_copy.read(session, path)) as parts,
        ):
            async for part in parts:
                yield part

    async def write_directory(self, uuid: str, path: str, body: AsyncIterator[bytes]) -> GuestFile:
        """Unpack an archive in a guest."""
        async with (
            self._limiter.session_slot(check_uuid(uuid)),
            self._open_session(uuid) as session,
        ):
            return await directories.write(session, path, body, _new_token())

    async def read_directory(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """Read a guest's directory as an archive."""
        async with (
            self._limiter.session_slot(check_uuid(uuid)),
            self._open_session(uuid) as session,
            aclosing(directories.read(session, path, _new_token())) as parts,
        ):
            async for part in parts:
                yield part

    async def read_ssh_keys(self, uuid: str, user: str) -> tuple[str, ...]:
        """Return a user's authorized keys."""
        async with (
            self._limiter.session_slot(check_uuid(uuid)),
            self._open_session(uuid) as session,
        ):
            return await logins.read_keys(session, user)

    async def change_ssh_keys(
        self, uuid: str, user: str, *, add: Sequence[str] = (), remove: Sequence[str] = ()
    ) -> None:
        """Add and remove authorized keys."""
        async with (
            self._limiter.session_slot(check_uuid(uuid)),
            self._open_session(uuid) as session,
        ):
            await logins.change_keys(session, user, add, remove)

    async def set_password(self, uuid: str, user: str, password: str, *, is_hash: bool) -> None:
        """Set a user's password."""
        async with (
            self._limiter.session_slot(check_uuid(uuid)),
            self._open_session(uuid) as session,
        ):
            await logins.set_password(session, user, password, is_hash=is_hash)

    async def addresses(self, uuid: str) -> tuple[str, ...]:
        """Return the guest's IP addresses. Does not count toward the session limit."""
        async with self._background_slots, self._open_session(uuid) as session:
            return await session.addresses()

    async def sync_clock(self, uuid: str) -> float:
        """Correct the clock of a resumed guest. Does not count toward the session limit."""
        async with self._background_slots, self._open_session(uuid) as session:
            return await clock.sync_clock(session)

    @asynccontextmanager
    async def _open_session(self, uuid: str) -> AsyncIterator[LibvirtAgentSession]:
        self._check(uuid)
        session = LibvirtAgentSession(
            self._uri, uuid, self._limiter, timeout_seconds=self._timeout_seconds
        )
        try:
            await session.open(self._owner)
            yield session
        finally:
            await run_uninterrupted(session.close())


def _new_token() -> str:
    return secrets.token_hex(_TOKEN_BYTES)
