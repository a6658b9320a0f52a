"""Corrects the clocks of resumed guests in background tasks.

libvirt's events trigger the correction, regardless of which client resumed the guest. No caller
waits for the result, and failures are only logged.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.hypervisor.qga.session import AgentRefusedError
from blixard.model.errors import BlixardError, Code

AGENT_TIMEOUT_SECONDS = 120.0
"""How long to wait for the agent of a resumed guest to respond."""

_log = structlog.get_logger(__name__)


class GuestClockSync:
    """Sets guest clocks, with one attempt at a time per guest.

    :param sync_clock: sets a guest's clock and returns the lag in seconds. Raises BlixardError.
    :param is_host_clock_trusted: returns whether the host's clock is correct. Guest clocks are set
        only from a correct clock. If a guest's clock were set too far ahead, the error would
        persist, because Blixard never sets a guest's clock back.
    """

    def __init__(
        self,
        sync_clock: Callable[[str], Awaitable[float]],
        is_host_clock_trusted: Callable[[], bool],
    ) -> None:
        self._sync_clock = sync_clock
        self._is_host_clock_trusted = is_host_clock_trusted
        self._paused_uuids: set[str] = set()
        self._wakeups: dict[str, asyncio.Event] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def on_paused(self, uuid: str) -> None:
        """Record that the guest was seen paused."""
        self._paused_uuids.add(uuid)

    def on_running(self, uuid: str, *, restored: bool) -> None:
        """Start a correction if the guest now runs after a pause or a restore.

        This method is also called for a normal boot, because libvirt reports a boot as a resume. A
        booting guest reads the time from its hardware clock and needs no correction.

        :param restored: the guest was restored from saved memory.
        """
        if not (restored or uuid in self._paused_uuids):
            return
        self._paused_uuids.discard(uuid)
        if uuid in self._tasks:
            self.wake(uuid)
            return
        self._wakeups[uuid] = asyncio.Event()
        self._tasks[uuid] = spawn(
            self._sync_with_retries(uuid), name=f"clock {uuid}", on_failure=_log_unexpected_error
        )

    def wake(self, uuid: str) -> None:
        """Wake a pending correction because the agent connected or disconnected."""
        if (wakeup := self._wakeups.get(uuid)) is not None:
            wakeup.set()

    async def close(self) -> None:
        """Cancel all pending corrections."""
        await cancel_all(*self._tasks.values())

    async def _sync_with_retries(self, uuid: str) -> None:
        try:
            async with asyncio.timeout(AGENT_TIMEOUT_SECONDS):
                while not await self._try_sync(uuid):
                    await self._wakeups[uuid].wait()
        except TimeoutError:
            _log.info("the clock of domain %s may be behind: the guest agent did not respond", uuid)
        finally:
            del self._tasks[uuid], self._wakeups[uuid]

    async def _try_sync(self, uuid: str) -> bool:
        """Try once to set the guest's clock.

        Returns False if the attempt must be repeated, and True if nothing more is needed until the
        guest next resumes.
        """
        self._wakeups[uuid].clear()
        if not self._is_host_clock_trusted():
            _log.warning(
                "not setting the clock of domain %s: other nodes do not confirm this host's time",
                uuid,
            )
            return True
        try:
            lag_seconds = await self._sync_clock(uuid)
        except BlixardError as error:
            _log.info("failed to set the clock of domain %s: %s", uuid, error)
            # Retry for an agent that is not yet connected or is unresponsive.
            return isinstance(error, AgentRefusedError) or error.code is Code.NOT_FOUND
        if lag_seconds:
            _log.info(
                "corrected the clock of domain %s, which was %.0f s behind", uuid, lag_seconds
            )
        return not self._wakeups[uuid].is_set()


def _log_unexpected_error(error: BaseException) -> None:
    _log.error("unexpected error while setting a guest's clock", exc_info=error)
