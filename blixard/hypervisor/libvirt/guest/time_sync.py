"""Corrects the clocks of resumed guests in background tasks.

libvirt's events trigger the correction, regardless of which client resumed the guest. No caller
waits for the result, and failures are only logged.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.qga.link import Refused
from blixard.model.errors import BlixardError, Code

PATIENCE_SECONDS = 120.0
"""How long to wait for the agent of a resumed guest to respond."""

_log = structlog.get_logger(__name__)


class Clocks:
    """Sets guest clocks, with one attempt at a time per guest.

    :param catch_up: sets a guest's clock and returns the lag in seconds. Raises BlixardError.
    :param trusted: returns whether the host's clock is correct. A guest's clock is never set back,
        so a wrong time would persist in the guest.
    """

    def __init__(
        self, catch_up: Callable[[str], Awaitable[float]], trusted: Callable[[], bool]
    ) -> None:
        self._catch_up = catch_up
        self._trusted = trusted
        self._still: set[str] = set()
        self._bells: dict[str, asyncio.Event] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def stands_still(self, uuid: str) -> None:
        """Record that the guest was seen paused."""
        self._still.add(uuid)

    def went_on(self, uuid: str, *, restored: bool) -> None:
        """Start a correction if the guest now runs after a pause or a restore.

        :param restored: the guest was restored from saved memory. libvirt also reports a boot as a
            resume, but a booting guest reads the time from its hardware clock.
        """
        if not (restored or uuid in self._still):
            return
        self._still.discard(uuid)
        if uuid in self._tasks:
            self.ring(uuid)
            return
        self._bells[uuid] = asyncio.Event()
        self._tasks[uuid] = spawn(self._work(uuid), name=f"clock {uuid}", on_failure=_defect)

    def ring(self, uuid: str) -> None:
        """Wake a pending correction because the agent connected or disconnected."""
        if (bell := self._bells.get(uuid)) is not None:
            bell.set()

    async def close(self) -> None:
        """Cancel all pending corrections."""
        tasks = list(self._tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _work(self, uuid: str) -> None:
        try:
            async with asyncio.timeout(PATIENCE_SECONDS):
                while not await self._done(uuid):
                    await self._bells[uuid].wait()
        except TimeoutError:
            _log.info("the clock of domain %s may be behind: the guest agent did not respond", uuid)
        finally:
            del self._tasks[uuid], self._bells[uuid]

    async def _done(self, uuid: str) -> bool:
        """Try once, and return whether no retry is needed until the guest next resumes."""
        self._bells[uuid].clear()
        if not self._trusted():
            _log.warning(
                "not setting the clock of domain %s: other nodes do not confirm this host's time",
                uuid,
            )
            return True
        try:
            behind = await self._catch_up(uuid)
        except BlixardError as error:
            _log.info("failed to set the clock of domain %s: %s", uuid, error)
            # Retry for an agent that is not yet connected or is unresponsive.
            return isinstance(error, Refused) or error.code is Code.NOT_FOUND
        if behind:
            _log.info("corrected the clock of domain %s, which was %.0f s behind", uuid, behind)
        return not self._bells[uuid].is_set()


def _defect(error: BaseException) -> None:
    _log.error("unexpected error while setting a guest's clock", exc_info=error)
