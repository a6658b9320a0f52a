"""Chooses what to send after a target has rejected a message, so that the queue moves on. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from blixard.model.notification import Event, EventType, NotificationTargetSpec, TargetType
from blixard.notifications.formats import fitting, shortened
from blixard.notifications.message import Message

EVENTS_PER_MESSAGE_MAX = 200
FAILURES_BEFORE_SHORTENING = 2
"""A passing fault of the server must not cost an event its details."""
_EVENTS_AFTER_FAILURES = 10
_SHORT_TEXT_LENGTH = 100


def candidates(spec: NotificationTargetSpec, message: Message, failures: int) -> Iterator[Message]:
    """Yield ever smaller messages for the oldest events. The first accepted message is enough.

    A target that rejects even the last message is broken, and its events must stay in the queue.
    """
    # Some servers reply to a large request only by closing the connection.
    count = max(_EVENTS_AFTER_FAILURES, EVENTS_PER_MESSAGE_MAX >> failures)
    message = replace(message, events=message.events[:count])
    if spec.type is TargetType.WEBHOOK:
        message = fitting(spec.webhook_format, message)
    events = message.events
    while events:
        yield replace(message, events=events)
        events = events[: len(events) // 2]
    if failures >= FAILURES_BEFORE_SHORTENING:
        event = message.events[0]
        if (short := shortened(event, _SHORT_TEXT_LENGTH)) != event:
            yield replace(message, events=(short,))
        yield replace(message, events=(_rejection_notice(message, event),))


def _rejection_notice(message: Message, event: Event) -> Event:
    return Event(
        type=EventType.REJECTED,
        subject=f"notification-target/{message.target}",
        severity=event.severity,
        summary=f"this notification target has rejected event {event.id}",
        remedy=f"read the event in the log of blixardd on {message.node}",
        id=event.id,
        at_ms=event.at_ms,
        node=message.node,
    )
