"""Tracks the state of each guest's agent in background tasks.

Reading a domain's status must never wait for its guest, so the agent's state is read from this
cache. libvirt sends an event when an agent connects or disconnects, but not when an address
changes, so connected agents are polled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import structlog

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.aiokit.wakeup import wait_for_event
from blixard.model.errors import BlixardError

POLL_SECONDS_MIN = 1.0
"""The initial value of the minimum interval between two polls.

The minimum doubles each time the agent's state changes, and is reset after a minute without
activity. This keeps a flapping agent from causing a stream of changes, each of which would be
written to the Raft log.
"""

INITIAL_POLL_SECONDS = (2.0, 4.0, 8.0, 15.0, 30.0)
"""Successive polling intervals for an agent that has not reported an address yet."""

REFRESH_SECONDS = 60.0

_log = structlog.get_logger(__name__)


class AgentState(NamedTuple):
    """The cached state of one guest's agent, with the addresses that it last reported."""

    connected: bool = False
    addresses: tuple[str, ...] = ()


NO_AGENT = AgentState()


class AgentWatch:
    """Runs one watcher for each active guest.

    :param connected: returns whether a domain's agent has its channel open.
    :param addresses: queries the agent; may take seconds, and raises BlixardError.
    :param on_change: called with the uuid when the cached state has changed.
    """

    def __init__(
        self,
        *,
        connected: Callable[[str], Awaitable[bool]],
        addresses: Callable[[str], Awaitable[tuple[str, ...]]],
        on_change: Callable[[str], None],
    ) -> None:
        self._is_connected = connected
        self._addresses = addresses
        self._on_change = on_change
        self._watchers: dict[str, _Watcher] = {}

    def state(self, uuid: str, *, active: bool) -> AgentState:
        """Return the cached state. Start watching the guest if it is `active`; otherwise stop."""
        if not active:
            self.forget(uuid)
            return NO_AGENT
        watcher = self._watchers.get(uuid)
        if watcher is None:
            watcher = self._watchers[uuid] = _Watcher()
            work = self._watch(uuid, watcher)
            watcher.task = spawn(work, name=f"agent {uuid}", on_failure=_log_unexpected_error)
        return watcher.state

    def wake(self, uuid: str) -> None:
        """Wake the guest's watcher because the agent connected or disconnected."""
        if (watcher := self._watchers.get(uuid)) is not None:
            watcher.wakeup.set()

    def expect_change(self, uuid: str) -> None:
        """Poll the guest as often as after a boot, because its interfaces may have changed."""
        if (watcher := self._watchers.get(uuid)) is not None:
            watcher.extra_polls = list(INITIAL_POLL_SECONDS)
            watcher.wakeup.set()

    def wake_all(self) -> None:
        """Wake all watchers because events may have been missed."""
        for watcher in self._watchers.values():
            watcher.wakeup.set()

    def forget(self, uuid: str) -> None:
        """Stop watching a guest that is off or removed."""
        if (watcher := self._watchers.pop(uuid, None)) is not None and watcher.task is not None:
            watcher.task.cancel()

    async def close(self) -> None:
        """Stop all watchers."""
        tasks = [watcher.task for watcher in self._watchers.values() if watcher.task is not None]
        self._watchers.clear()
        await cancel_all(*tasks)

    async def _watch(self, uuid: str, watcher: _Watcher) -> None:
        loop = asyncio.get_running_loop()
        polls_without_address, min_interval = 0, POLL_SECONDS_MIN
        while True:
            watcher.wakeup.clear()
            state = await self._poll(uuid, watcher.state)
            if state != watcher.state:
                watcher.state = state
                self._on_change(uuid)
                min_interval = min(2 * min_interval, REFRESH_SECONDS)
            poll_seconds: float | None = None
            if state.connected:
                waiting = not state.addresses and polls_without_address < len(INITIAL_POLL_SECONDS)
                poll_seconds = (
                    INITIAL_POLL_SECONDS[polls_without_address] if waiting else REFRESH_SECONDS
                )
            if watcher.extra_polls:
                poll_seconds, min_interval = watcher.extra_polls.pop(0), POLL_SECONDS_MIN
            polls_without_address = (
                polls_without_address + 1 if state.connected and not state.addresses else 0
            )
            await asyncio.sleep(min_interval)
            wait_started_at = loop.time()
            await wait_for_event(watcher.wakeup, poll_seconds)
            if loop.time() - wait_started_at >= REFRESH_SECONDS:
                min_interval = POLL_SECONDS_MIN

    async def _poll(self, uuid: str, before: AgentState) -> AgentState:
        try:
            if not await self._is_connected(uuid):
                return NO_AGENT
        except BlixardError as error:
            _log.debug(
                "failed to check whether the guest agent of %s is connected: %s", uuid, error
            )
            return before
        try:
            return AgentState(True, await self._addresses(uuid))
        except BlixardError as error:
            # The agent is hung, paused or misbehaving. Keep its last reported addresses.
            _log.info("the guest agent of %s did not report its IP addresses: %s", uuid, error)
            return AgentState(True, before.addresses)


def _log_unexpected_error(error: BaseException) -> None:
    _log.error("unexpected error while monitoring a guest agent", exc_info=error)


class _Watcher:
    def __init__(self) -> None:
        self.state = NO_AGENT
        self.wakeup = asyncio.Event()
        self.extra_polls: list[float] = []
        self.task: asyncio.Task[None] | None = None
