"""Runs the notification loops of a node for as long as the cluster has targets.

Each target has its own tasks, so that a server that hangs delays no other target.
"""

from __future__ import annotations

import asyncio

from blixard.aiokit.tasks import cancel_and_wait_all
from blixard.model.problem import ProblemKind
from blixard.reconcile.notifications import timers
from blixard.reconcile.notifications.attempts import current_problems
from blixard.reconcile.notifications.delivery import QueueDelivery
from blixard.reconcile.notifications.ports import NotificationPorts
from blixard.reconcile.notifications.problem_changes import ProblemChanges
from blixard.reconcile.notifications.quorum_loss import QuorumLossReporter
from blixard.reconcile.notifications.reporting import commit_report


async def run_while_targets_exist(ports: NotificationPorts) -> None:
    """Run the loops, and return after the last target was deleted."""
    quorum_loss = QuorumLossReporter(ports)
    deliveries: dict[str, list[asyncio.Task[None]]] = {}
    async with asyncio.TaskGroup() as group:
        watchers = [
            group.create_task(_watch_problems(ports)),
            group.create_task(quorum_loss.watch()),
        ]
        while True:
            targets = ports.state().notifications.targets
            for name in deliveries.keys() - targets.keys():
                await cancel_and_wait_all(deliveries.pop(name))
            if not targets:
                break
            for name in targets.keys() - deliveries.keys():
                deliveries[name] = [
                    group.create_task(QueueDelivery(ports, name).run()),
                    group.create_task(quorum_loss.deliver(name)),
                ]
            await asyncio.sleep(timers.TICK_SECONDS)
        await cancel_and_wait_all(watchers)


async def _watch_problems(ports: NotificationPorts) -> None:
    """On the leader, report the changes of the list of problems."""
    changes = ProblemChanges()
    while True:
        await asyncio.sleep(timers.CHECK_SECONDS)
        if not (ports.is_leader() and await _report_changes(ports, changes)):
            changes = ProblemChanges()


async def _report_changes(ports: NotificationPorts, changes: ProblemChanges) -> bool:
    """Commit the changes that are due. Return False if the current list is unknown."""
    if (found := await current_problems(ports)) is None:
        return False
    problems, unobserved_nodes = found
    if any(problem.kind == ProblemKind.NO_QUORUM for problem in problems):
        return False
    now = asyncio.get_running_loop().time()
    for report in changes.due_reports(ports.state(), problems, unobserved_nodes, now):
        await commit_report(ports.propose, report)
    return True
