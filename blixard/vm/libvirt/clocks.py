"""Guests that go on after they stood still get the time, beside everything else.

Whoever let them go on, and however: libvirt tells of it. Nobody waits for it, and that it fails
harms nobody.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError, Code
from blixard.vm.qga.link import Refused

PATIENCE_SECONDS = 120.0
"""How long an agent may take to come back with its guest."""

_log = logging.getLogger(__name__)


class Clocks:
    """Sets the clocks of guests, one attempt after the other for each.

    :param catch_up: sets a guest's clock; returns by how many seconds it was behind. Raises
        BlixardError.
    :param trusted: whether the host's clock is right. A guest's clock is never set back, so a
        wrong time would stay in the guest.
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
        """The guest was seen halted."""
        self._still.add(uuid)

    def went_on(self, uuid: str, *, restored: bool) -> None:
        """The guest runs from now on.

        :param restored: with a memory from before. libvirt says of a guest that boots that it goes
            on as well: that has the time from its machine.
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
        """Its agent came or went."""
        if (bell := self._bells.get(uuid)) is not None:
            bell.set()

    async def close(self) -> None:
        """Leave them as they are."""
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
            _log.info("the clock of domain %s may be behind: no agent answered", uuid)
        finally:
            del self._tasks[uuid], self._bells[uuid]

    async def _done(self, uuid: str) -> bool:
        """Whether there is nothing more to try until the guest goes on again."""
        self._bells[uuid].clear()
        if not self._trusted():
            _log.warning(
                "the clock of domain %s is not set: other nodes do not confirm this host's time",
                uuid,
            )
            return True
        try:
            behind = await self._catch_up(uuid)
        except BlixardError as error:
            _log.info("the clock of domain %s was not set: %s", uuid, error)
            # An agent that is not connected yet, or hangs, may still come.
            return isinstance(error, Refused) or error.code is Code.NOT_FOUND
        if behind:
            _log.info("the clock of domain %s was %.0f s behind and is set", uuid, behind)
        return not self._bells[uuid].is_set()


def _defect(error: BaseException) -> None:
    _log.error("setting a guest's clock failed on a defect", exc_info=error)
