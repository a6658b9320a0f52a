"""Reports that this node has lost or regained the quorum.

Such a node cannot use the replicated queue, so it sends its own messages to the targets that it
last knew. The events are kept in memory.
"""

from __future__ import annotations

import asyncio
from collections import deque

from msgspec.structs import replace

from blixard.model.notification import Event, problem_event
from blixard.model.problem import Problem, ProblemKind
from blixard.reconcile.notifications import timers
from blixard.reconcile.notifications.attempts import attempt_delivery, current_problems, has_quorum
from blixard.reconcile.notifications.ports import NotificationPorts

EVENTS_KEPT_MAX = 20


class QuorumLossReporter:
    """Raises the events in `watch`, and sends them in one `deliver` task for each target."""

    def __init__(self, ports: NotificationPorts) -> None:
        self._ports = ports
        self._pending: dict[str, deque[Event]] = {}

    async def watch(self) -> None:
        """Raise an event for each lasting loss of the quorum and its end, until cancelled."""
        while True:
            await self._wait_until_lasting(quorum=False, seconds=timers.NO_QUORUM_SECONDS)
            found = await current_problems(self._ports)
            for problem in found[0] if found else ():
                if problem.kind == ProblemKind.NO_QUORUM:
                    self._raise(problem, has_cleared=False)
                    await self._wait_until_lasting(quorum=True, seconds=timers.CLEAR_SECONDS)
                    self._raise(problem, has_cleared=True)

    async def deliver(self, name: str) -> None:
        """Send this node's events to a target, until cancelled."""
        pending = self._pending[name] = deque(maxlen=EVENTS_KEPT_MAX)
        failures = 0
        try:
            while True:
                await asyncio.sleep(
                    timers.retry_seconds(failures) if failures else timers.TICK_SECONDS
                )
                target, events = self._ports.state().notifications.targets.get(name), tuple(pending)
                if target is None or not events:
                    continue
                count, _ = await attempt_delivery(self._ports, target, events, failures=failures)
                if count:
                    failures = 0
                    while pending and pending[0] in events[:count]:
                        pending.popleft()
                else:
                    failures += 1
        finally:
            del self._pending[name]

    async def _wait_until_lasting(self, *, quorum: bool, seconds: float) -> None:
        """Return once every check in the last `seconds` has had the result `quorum`."""
        monotonic = asyncio.get_running_loop().time
        since = monotonic()
        while True:
            await asyncio.sleep(timers.CHECK_SECONDS)
            if await has_quorum(self._ports) is not quorum:
                since = monotonic()
            elif monotonic() - since >= seconds:
                return

    def _raise(self, problem: Problem, *, has_cleared: bool) -> None:
        node, now_ms = self._ports.node, self._ports.now_ms()
        event = problem_event(problem, has_cleared=has_cleared)
        for pending in self._pending.values():
            pending.append(replace(event, id=f"{node}-{now_ms}", at_ms=now_ms, node=node))
