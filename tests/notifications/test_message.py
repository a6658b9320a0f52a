"""The texts of events stay text in a mail and in a webhook's body."""

from __future__ import annotations

import email
import email.policy
import json

import pytest

from blixard.model.notification import Event, EventType, NotificationTargetSpec
from blixard.model.problem import Severity
from blixard.notifications.mail import compose
from blixard.notifications.message import Message, json_body, plain_text, title

SPEC = NotificationTargetSpec(sender="a@example.com", recipients=("b@example.com",))


def message_of(*events: Event, dropped_events: int = 0) -> Message:
    return Message(
        cluster_id="c", node="n1", target="t", events=events, dropped_events=dropped_events
    )


@pytest.mark.parametrize(
    "text",
    [
        "x\r\nBcc: c@example.com\r\n\r\ncritical: forged",
        "=?utf-8?q?x=0D=0ABcc:_c@example.com?=",
        "x\u2028Bcc: c@example.com\x85\x1b[2J\u202e",
        "``` <!channel> <b>größer</b> " * 30,
    ],
)
def test_a_text_adds_no_header_line_or_markup(text: str) -> None:
    event = Event(EventType.PROBLEM, "vm/a", Severity.WARNING, summary=text, detail=text)
    message = message_of(event)
    sent = compose(SPEC, message)
    parsed = email.message_from_bytes(sent.as_bytes(), policy=email.policy.default)
    assert parsed.keys() == sent.keys() and "Bcc" not in parsed
    assert parsed["Subject"].isprintable()
    headline, time, detail, _, _ = parsed.get_content().splitlines()
    assert (headline + time + detail).isprintable()

    body = json.loads(json_body(message))
    assert body["events"][0]["detail"] == text
    assert body["text"].count("`") == 6 and "<" not in body["text"]


def test_a_group_is_titled_by_its_most_urgent_open_event() -> None:
    message = message_of(
        Event(EventType.PROBLEM_CLEARED, "node/a", Severity.CRITICAL, "over"),
        Event(EventType.PROBLEM, "node/b", Severity.INFO, "minor"),
        Event(EventType.BACKUP_FAILED, "vm/c", Severity.WARNING, "urgent"),
        dropped_events=7,
    )
    assert title(message) == "[Blixard] warning: urgent (and 2 more)"
    assert "dropped from the full queue: 7" in plain_text(message)
