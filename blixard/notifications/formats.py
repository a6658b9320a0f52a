"""Builds the webhook request that each service expects, within the service's limits. Pure."""

from __future__ import annotations

import hashlib
import html
from bisect import bisect_right
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from typing import NamedTuple

import msgspec

from blixard.model.notification import Event, EventType, WebhookFormat
from blixard.model.problem import ProblemKind, Severity
from blixard.notifications.message import (
    Message,
    code_block,
    json_body,
    most_urgent,
    one_line,
    plain_text,
    title,
)

_F = WebhookFormat
_TEXT_BYTES_MAX = {
    _F.JSON: 16_000,
    _F.SLACK: 4000,
    _F.DISCORD: 2000,
    _F.TEAMS: 4000,  # The card's JSON around each line counts towards the service's limit.
    _F.NTFY: 4000,
    _F.GOTIFY: 16_000,
}
"""The limits are applied to UTF-8 bytes, which is safe however a service counts characters."""
_NTFY_PRIORITIES = {Severity.CRITICAL: 5, Severity.WARNING: 4, Severity.INFO: 3}
_GOTIFY_PRIORITIES = {Severity.CRITICAL: 8, Severity.WARNING: 5, Severity.INFO: 2}
_PAGERDUTY_SUMMARY_BYTES_MAX = 1024


class WebhookRequest(NamedTuple):
    """A POST request. `query` has the parameters to add, unless the target's URL has them."""

    body: bytes
    query: tuple[tuple[str, str], ...] = ()
    content_type: str = "application/json"


def fitting(format_: WebhookFormat, message: Message) -> Message:
    """Return the message with its oldest events that fit into one request.

    If not even one event fits, that event's longest texts are shortened.
    """
    events = message.events
    if format_ is _F.PAGERDUTY:
        return replace(message, events=events[:1])

    def largest(numbers: range, select: Callable[[int], tuple[Event, ...]]) -> int:
        def size(number: int) -> int:
            return len(_text(format_, replace(message, events=select(number))).encode())

        return bisect_right(numbers, _TEXT_BYTES_MAX[format_], key=size)

    if count := largest(range(1, len(events) + 1), lambda count: events[:count]):
        return replace(message, events=events[:count])
    lengths = range(1, _TEXT_BYTES_MAX[format_])
    length = largest(lengths, lambda length: (shortened(events[0], length),))
    return replace(message, events=(shortened(events[0], length),))


def shortened(event: Event, length: int) -> Event:
    """Return the event with each of its texts cut after `length` characters."""

    def cut(text: str) -> str:
        return text if len(text) <= length else f"{text[:length]}..."

    return msgspec.structs.replace(
        event, summary=cut(event.summary), detail=cut(event.detail), remedy=cut(event.remedy)
    )


def webhook_request(format_: WebhookFormat, message: Message, routing_key: str) -> WebhookRequest:
    """Return the request for a message that `fitting` has returned."""
    text, event = _text(format_, message), most_urgent(message)
    urgency = Severity.INFO if event.type == EventType.PROBLEM_CLEARED else event.severity
    body: dict[str, object]
    match format_:
        case _F.JSON:
            return WebhookRequest(json_body(message))
        case _F.NTFY:
            query = (("title", title(message)), ("priority", str(_NTFY_PRIORITIES[urgency])))
            return WebhookRequest(text.encode(), query, "text/plain; charset=utf-8")
        case _F.DISCORD:
            # Without `wait`, Discord reports success even for a message that it does not save.
            body = {"content": text, "allowed_mentions": {"parse": []}}
            return WebhookRequest(msgspec.json.encode(body), (("wait", "true"),))
        case _F.SLACK:
            body = {"text": text}
        case _F.TEAMS:
            body = _teams_body(text)
        case _F.GOTIFY:
            body = {
                "title": title(message),
                "message": text,
                "priority": _GOTIFY_PRIORITIES[urgency],
            }
        case _F.PAGERDUTY:
            body = {"routing_key": routing_key, **_pagerduty_event(message)}
    return WebhookRequest(msgspec.json.encode(body))


def _text(format_: WebhookFormat, message: Message) -> str:
    text = plain_text(message)
    if format_ is _F.SLACK:
        return code_block(html.escape(text, quote=False))
    return code_block(text) if format_ in {_F.JSON, _F.DISCORD} else text


def _teams_body(text: str) -> dict[str, object]:
    """Return an Adaptive Card. Unlike a TextBlock, a TextRun interprets no Markdown."""
    lines = [
        {
            "type": "RichTextBlock",
            "spacing": "none" if line.startswith(" ") else "medium",
            "inlines": [{"type": "TextRun", "text": line.strip()}],
        }
        for line in text.splitlines()
        if line
    ]
    card = {"type": "AdaptiveCard", "version": "1.2", "body": lines}
    attachment = {
        "contentType": "application/vnd.microsoft.card.adaptive",
        "contentUrl": None,
        "content": card,
    }
    return {"type": "message", "attachments": [attachment]}


def _pagerduty_event(message: Message) -> dict[str, object]:
    """Return an event of the Events API v2. A cleared problem resolves that problem's alert."""
    (event,) = message.events
    identity = f"{event.kind} {event.subject}" if event.kind else f"{event.id}@{event.at_ms}"
    if event.kind == ProblemKind.NO_QUORUM:  # Each node reports and clears this problem for itself.
        identity += f" {event.node}"
    key = hashlib.sha256(f"{message.cluster_id} {identity}".encode()).hexdigest()
    if event.type == EventType.PROBLEM_CLEARED:
        return {"event_action": "resolve", "dedup_key": key}
    summary = one_line(event.summary).encode()[:_PAGERDUTY_SUMMARY_BYTES_MAX]
    details = {
        "detail": event.detail,
        "remedy": event.remedy,
        "tenant": event.tenant,
        "dropped_events": message.dropped_events,
    }
    payload = {
        "summary": summary.decode(errors="ignore"),
        "source": event.node or message.node,
        "severity": event.severity.value,
        "timestamp": datetime.fromtimestamp(event.at_ms // 1000, UTC).isoformat(),
        "component": event.subject,
        "group": message.cluster_id,
        "class": event.kind or event.type,
        "custom_details": {name: value for name, value in details.items() if value},
    }
    return {"event_action": "trigger", "dedup_key": key, "payload": payload}
