"""Formats a group of events as text and as JSON. Pure.

The texts of an event can quote users and guests. Each text therefore becomes one line without
control characters, which cannot add a header to a mail or imitate another event.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from datetime import UTC, datetime

import msgspec

from blixard.model.notification import Event, EventType
from blixard.model.problem import Severity

TITLE_LENGTH_MAX = 200
_CHAT_MARKUP = str.maketrans({"`": "'", "<": "‹", ">": "›"})


@dataclass(frozen=True, kw_only=True)
class Message:
    """The events that `node` sends to one target together, oldest first.

    :param dropped_events: the number of older events that did not fit into the queue.
    """

    cluster_id: str
    node: str
    target: str
    events: tuple[Event, ...]
    dropped_events: int = 0

    @property
    def id(self) -> str:
        """An ID that is the same whenever any node sends these events to this target."""
        parts = (self.cluster_id, self.target, *(f"{e.id}@{e.at_ms}" for e in self.events))
        return hashlib.sha256(" ".join(parts).encode()).hexdigest()[:32]


def most_urgent(message: Message) -> Event:
    """Return the most severe event. A cleared problem ranks below all other events."""
    return min(
        message.events,
        key=lambda event: (
            event.type == EventType.PROBLEM_CLEARED,
            list(Severity).index(event.severity),
        ),
    )


def title(message: Message) -> str:
    """Return one line with the most urgent event, and the number of the other events."""
    others = len(message.events) - 1
    suffix = f" (and {others} more)" if others else ""
    return f"[Blixard] {_headline(most_urgent(message))[:TITLE_LENGTH_MAX]}{suffix}"


def plain_text(message: Message) -> str:
    """Return all events as paragraphs of plain text."""
    paragraphs = [_paragraph(event) for event in message.events]
    if message.dropped_events:
        notice = f"Older events that were dropped from the full queue: {message.dropped_events}"
        paragraphs.insert(0, notice)
    footer = f"Sent by node {message.node} of cluster {message.cluster_id}."
    return "\n\n".join((*paragraphs, footer)) + "\n"


def code_block(text: str) -> str:
    """Return lines of text for a chat service, which would interpret markup in them.

    A code block disables that markup, apart from the backticks that end the block and the angle
    brackets of Slack's mentions.
    """
    return f"```\n{text.translate(_CHAT_MARKUP)}```"


def json_body(message: Message) -> bytes:
    """Return the body of a webhook request in Blixard's own format."""
    return msgspec.json.encode(
        {
            "id": message.id,
            "cluster_id": message.cluster_id,
            "node": message.node,
            "target": message.target,
            "text": code_block(plain_text(message)),
            "events": message.events,
            "dropped_events": message.dropped_events,
        }
    )


def one_line(text: str) -> str:
    """Return the text with spaces in place of line breaks and other unprintable characters."""
    return "".join(character if character.isprintable() else " " for character in text)


def _headline(event: Event) -> str:
    label = "cleared" if event.type == EventType.PROBLEM_CLEARED else event.severity.value
    return f"{label}: {one_line(event.summary)}"


def _paragraph(event: Event) -> str:
    time = datetime.fromtimestamp(event.at_ms / 1000, UTC)
    fields = {
        "Time": f"{time:%Y-%m-%d %H:%M:%S} UTC",
        "Tenant": event.tenant,
        "Detail": event.detail,
        "Remedy": event.remedy,
    }
    lines = (f"  {label}: {one_line(value)}" for label, value in fields.items() if value)
    return "\n".join((_headline(event), *lines))
