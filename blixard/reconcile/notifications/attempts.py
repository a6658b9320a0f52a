"""The steps that the leader and a node without quorum share."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

import structlog

from blixard.model.errors import BlixardError
from blixard.model.notification import Event
from blixard.model.problem import Problem
from blixard.model.replicated.notifications import TargetRecord
from blixard.notifications.errors import DeliveryError
from blixard.notifications.message import Message
from blixard.notifications.sending import send
from blixard.reconcile.notifications.ports import NotificationPorts

_log = structlog.get_logger(__name__)

QUORUM_TIMEOUT_SECONDS = 3.0


class Attempt(NamedTuple):
    """The result of sending a message. A delivered message has an error if a recipient lacks it."""

    is_delivered: bool
    error: str


async def attempt_delivery(
    ports: NotificationPorts,
    target: TargetRecord,
    events: tuple[Event, ...],
    dropped_events: int = 0,
) -> Attempt:
    """Send events to a target as one message, and log and count the result."""
    name = target.spec.name
    message = Message(
        cluster_id=ports.state().cluster_id,
        node=ports.node,
        target=name,
        events=events,
        dropped_events=dropped_events,
    )
    try:
        attempt = Attempt(is_delivered=True, error=await send(target, message, ports.secrets))
    except DeliveryError as error:
        attempt = Attempt(is_delivered=False, error=str(error))
    if attempt.error:
        _log.warning("failed to send a notification", target=name, error=attempt.error)
    else:
        _log.info("notification sent", target=name, events=len(events))
    ports.on_attempt(name, not attempt.error)
    return attempt


async def current_problems(ports: NotificationPorts) -> tuple[list[Problem], frozenset[str]] | None:
    """Return the result of `ports.find_problems`, or None after an error.

    An error in a rule must not stop the daemon, because it would stop each new leader in turn.
    """
    try:
        return await ports.find_problems()
    except Exception:
        _log.exception("failed to compute the list of problems for notifications")
        return None


async def has_quorum(ports: NotificationPorts) -> bool:
    """Return whether this node reaches a quorum. If so, the node's state is current."""
    try:
        async with asyncio.timeout(QUORUM_TIMEOUT_SECONDS):
            await ports.read_index()
    except (BlixardError, TimeoutError):
        return False
    return True
