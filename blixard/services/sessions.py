"""Ends long-running calls when the token becomes invalid or the VM moves to another tenant."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import NamedTuple

from blixard.aiokit.watermark import Watch
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.security.identity import check_active
from blixard.security.principal import Principal
from blixard.state.cluster import ClusterState


class Session(NamedTuple):
    """The principal of a call, and its VM (if any) as it was when the call began."""

    principal: Principal
    vm: VmRecord | None = None


class Sessions:
    """Tracks the running calls that were authenticated with a token.

    :param now_ms: Unix time in milliseconds.
    """

    def __init__(self, state: Callable[[], ClusterState], now_ms: Callable[[], int]) -> None:
        self._state = state
        self._now_ms = now_ms
        self._active: dict[asyncio.Timeout, Session] = {}

    @asynccontextmanager
    async def guard(self, principal: Principal, vm: VmRecord | None = None) -> AsyncIterator[None]:
        """Let the enclosed block run for as long as the principal keeps its access.

        :raises BlixardError: UNAUTHENTICATED once the token is revoked or has expired; NOT_FOUND
            once the VM has moved to a tenant outside the caller's scope.
        """
        if not principal.token:
            yield
            return
        session = Session(principal, vm)
        deadline = self._deadline(session)
        if deadline is not None and deadline <= asyncio.get_running_loop().time():
            # Raise now if the session has already ended. The timeout below could not interrupt a
            # block that never awaits.
            raise self._session_ended_error(session)
        timeout = asyncio.timeout_at(deadline)
        try:
            async with timeout:
                self._active[timeout] = session
                yield
        except TimeoutError as error:
            if not timeout.expired():
                raise
            raise self._session_ended_error(session) from error
        finally:
            self._active.pop(timeout, None)

    async def watch_revocations(self, watch: Watch) -> None:
        """Watch the state, and end sessions whose token is revoked or whose VM changes tenant."""
        tokens = self._state().tokens
        async for _ in watch(self._watched):
            before, tokens = tokens, self._state().tokens
            for timeout, session in self._active.items():
                if (
                    tokens is not before or self._has_lost_vm_access(session)
                ) and not timeout.expired():
                    timeout.reschedule(self._deadline(session))

    def _watched(self) -> tuple[object, ...]:
        state = self._state()
        return (state.tokens, state.vms) if self._active else (state.tokens,)

    def _has_lost_vm_access(self, session: Session) -> bool:
        """Return whether the session's VM now belongs to a tenant outside the caller's scope."""
        if session.vm is None or not session.principal.tenants:
            return False
        vm = self._state().vms.get(session.vm.uuid)
        return vm is not None and vm.owner not in session.principal.tenants

    def _deadline(self, session: Session) -> float | None:
        """Return when a session ends, on the event loop's clock, or None if it never does."""
        now, record = asyncio.get_running_loop().time(), None
        if not self._has_lost_vm_access(session):
            record = self._state().tokens.get(session.principal.token)
        if record is None or record.revoked:
            return now
        if not record.expires_at_ms:
            return None
        return now + (record.expires_at_ms - self._now_ms()) / 1000

    def _session_ended_error(self, session: Session) -> BlixardError:
        principal = session.principal
        if session.vm is not None and self._has_lost_vm_access(session):
            return BlixardError(Code.NOT_FOUND, f"there is no VM {session.vm.name} anymore")
        record = self._state().tokens.get(principal.token)
        if record is not None:
            try:
                check_active(principal.kind, record, max(self._now_ms(), record.expires_at_ms))
            except BlixardError as error:
                return error
        return BlixardError(Code.UNAUTHENTICATED, f"{principal.describe()} is no longer valid")
