"""Delivers the queued events to one target while this node is the leader.

An event leaves the queue only after the target has accepted it. If the leader fails between those
two steps, the next leader sends the event again.
"""

from __future__ import annotations

import asyncio

from blixard.model.replicated.notifications import QueuedEvent, ReportDelivery, TargetRecord
from blixard.reconcile.notifications import timers
from blixard.reconcile.notifications.attempts import attempt_delivery, has_quorum
from blixard.reconcile.notifications.ports import NotificationPorts
from blixard.reconcile.notifications.reporting import commit_report


class QueueDelivery:
    """The delivery loop of the target `name`."""

    def __init__(self, ports: NotificationPorts, name: str) -> None:
        self._ports, self._name = ports, name
        self._monotonic = asyncio.get_running_loop().time

    async def run(self) -> None:
        """Deliver events until cancelled."""
        while True:
            await asyncio.sleep(timers.TICK_SECONDS)
            if self._pending():
                await self._wait_for_related_events()
                await self._deliver_backlog()

    def _target(self) -> TargetRecord | None:
        return self._ports.state().notifications.targets.get(self._name)

    def _pending(self) -> list[QueuedEvent]:
        """Return the events that this node has to send, which are none on a follower."""
        ports = self._ports
        return ports.state().notifications.pending(self._name) if ports.is_leader() else []

    async def _wait_for_related_events(self) -> None:
        started = last_arrival = self._monotonic()
        newest = self._pending()[-1:]
        while self._monotonic() < min(
            last_arrival + timers.GROUP_SECONDS, started + timers.GROUP_SECONDS_MAX
        ):
            await asyncio.sleep(timers.TICK_SECONDS)
            if (pending := self._pending()) and pending[-1].number != newest[0].number:
                newest, last_arrival = pending[-1:], self._monotonic()

    async def _deliver_backlog(self) -> None:
        """Send messages until the events that were pending before the last message are gone."""
        # A former leader that is cut off must not repeat what its successor has sent.
        while await has_quorum(self._ports):
            target, pending = self._target(), self._pending()
            if target is None or not pending:
                return
            delivered_events = await self._deliver(target, pending)
            if delivered_events == len(pending):
                return
            if delivered_events:
                await asyncio.sleep(
                    timers.TICK_SECONDS
                )  # Chat services limit the rate of messages.
            else:
                await self._wait_for_retry(target)

    async def _deliver(self, target: TargetRecord, pending: list[QueuedEvent]) -> int:
        """Send one message, and return the number of events that have left the queue."""
        events = tuple(queued.event for queued in pending)
        count, error = await attempt_delivery(
            self._ports,
            target,
            events,
            failures=target.failures,
            dropped_events=target.dropped_events,
        )
        report = ReportDelivery(
            name=self._name,
            revision=target.revision,
            last_number=pending[count - 1].number if count else 0,
            dropped_events=target.dropped_events,
            error=error,
        )
        await commit_report(self._ports.propose, report)
        return count

    async def _wait_for_retry(self, failed: TargetRecord) -> None:
        """Pause after a failure. New settings or a successful test end the pause."""
        retry_at = self._monotonic() + timers.retry_seconds(failed.failures + 1)
        while self._monotonic() < retry_at:
            await asyncio.sleep(timers.TICK_SECONDS)
            if (target := self._target()) is None or not target.failures:
                return
