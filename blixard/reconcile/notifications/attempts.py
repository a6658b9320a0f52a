"""The steps that the leader and a node without quorum share."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

import structlog
from msgspec import to_builtins

from blixard.model.errors import BlixardError
from blixard.model.notification import Event, EventType
from blixard.model.problem import Problem
from blixard.model.replicated.notifications import TargetRecord
from blixard.notifications.errors import DeliveryError, RejectedError
from blixard.notifications.fallbacks import candidates
from blixard.notifications.message import Message
from blixard.notifications.sending import send
from blixard.reconcile.notifications.ports import NotificationPorts

_log = structlog.get_logger(__name__)

QUORUM_TIMEOUT_SECONDS = 3.0


class Attempt(NamedTuple):
    """The result of sending a message. A delivered message has an error if a recipient lacks it."""

    delivered_events: int
    error: str


async def attempt_delivery(
    ports: NotificationPorts,
    target: TargetRecord,
    events: tuple[Event, ...],
    *,
    failures: int,
    dropped_events: int = 0,
) -> Attempt:
    """Send as many of the oldest events as the target accepts in one message.

    :param failures: the number of consecutive attempts that have failed.
    """
    spec = target.spec
    message = Message(
        cluster_id=ports.state().cluster_id,
        node=ports.node,
        target=spec.name,
        events=events,
        dropped_events=dropped_events,
    )
    attempt = Attempt(0, "")
    for candidate in candidates(spec, message, failures):
        try:
            partial_error = await send(target, candidate, ports.secrets, ports.webhook_proxy)
            attempt = Attempt(len(candidate.events), partial_error)
        except DeliveryError as error:
            attempt = Attempt(0, str(error))
            if isinstance(error, RejectedError):
                continue
        break
    if attempt.error:
        _log.warning("failed to send a notification", target=spec.name, error=attempt.error)
    elif candidate.events[0].type == EventType.REJECTED:
        _log.warning(
            "a notification target has rejected an event",
            target=spec.name,
            rejected=to_builtins(events[0]),
        )
    else:
        _log.info("notification sent", target=spec.name, events=attempt.delivered_events)
    ports.on_attempt(spec.name, not attempt.error)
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
