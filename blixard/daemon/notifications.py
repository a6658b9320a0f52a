"""Starts the notification loops once the cluster has a target, and updates their gauges."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from importlib import import_module

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait
from blixard.config.settings import Settings
from blixard.consensus.raft.membership import Membership
from blixard.daemon.node import Node
from blixard.model.problem import Problem
from blixard.model.replicated.notifications import Notifications
from blixard.observability.notification_metrics import NotificationMetrics
from blixard.reconcile.notifications.ports import NotificationPorts
from blixard.security.http_proxy import HttpProxy
from blixard.security.secretbox import SecretBox


def webhook_proxy(settings: Settings) -> HttpProxy:
    """Return the proxy through which this node posts to webhooks."""
    given = settings.notifications
    return HttpProxy(given.proxy, given.proxy_user, given.proxy_password_file, given.direct_hosts)


class NotificationLoops:
    """Without targets, this class imports none of the loops, and has no timer."""

    def __init__(
        self,
        node: Node,
        membership: Membership,
        secrets: SecretBox,
        find_problems: Callable[[], Awaitable[tuple[list[Problem], frozenset[str]]]],
    ) -> None:
        self._node = node
        self._task: asyncio.Task[None] | None = None
        self._ports = NotificationPorts(
            node=node.settings.node.name,
            state=lambda: node.state,
            is_leader=lambda: membership.status().is_leader,
            read_index=node.consensus.read_index,
            propose=node.propose,
            now_ms=node.clocks.now_ms,
            secrets=secrets,
            find_problems=find_problems,
            on_attempt=node.metrics.notifications.count_attempt,
            webhook_proxy=webhook_proxy(node.settings),
        )

    def start(self) -> None:
        """Start to wait for a target. The consensus engine must have started."""
        self._task = spawn_restarting(
            self._run, name="notifications", on_failure=self._node.on_failure
        )

    async def close(self) -> None:
        """Stop the loops. The next leader repeats a delivery that was in progress."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        node = self._node
        async for _ in node.consensus.watch(lambda: (node.state.notifications,)):
            while node.state.notifications.targets:
                # In a thread, because a slow import would delay Raft's heartbeats.
                loops = await asyncio.to_thread(
                    import_module, "blixard.reconcile.notifications.loops"
                )
                await loops.run_while_targets_exist(self._ports)


def update_notification_gauges(metrics: NotificationMetrics, state: Notifications) -> None:
    """Update the gauges of each target."""
    metrics.pending_events.clear()
    metrics.failures.clear()
    for name, target in state.targets.items():
        metrics.pending_events.labels(name).set(len(state.pending(name)))
        metrics.failures.labels(name).set(target.failures)
