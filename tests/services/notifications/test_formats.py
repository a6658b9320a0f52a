"""Each service gets the request that its documentation describes, and no message blocks a queue."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.notification import Event, EventType, WebhookFormat
from blixard.model.problem import Severity
from blixard.model.replicated.notifications import ReportEvent
from tests.services.notifications.test_delivery import cordon, wait_until_delivered
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.notifications import SET, TEST, MailServer, WebhookServer
from tests.support.waiting import until

F = WebhookFormat
ROUTING_KEY = "k" * 32
LONG_DETAIL = "<!channel> ``` & \N{FIRE}" * 55


def card_text(body: dict[str, Any]) -> str:
    (attachment,) = body["attachments"]
    assert body["type"] == "message" and len(json.dumps(body)) < 28_000
    assert attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
    return "\n".join(block["inlines"][0]["text"] for block in attachment["content"]["body"])


TEXTS: dict[WebhookFormat, tuple[Callable[[dict[str, Any]], str], int]] = {
    F.JSON: (lambda body: body["text"], 16_000),
    F.SLACK: (lambda body: body["text"], 4000),
    F.DISCORD: (lambda body: body["content"], 2000),
    F.TEAMS: (card_text, 28_000),
    F.NTFY: (lambda body: body["text"], 4096),
    F.GOTIFY: (lambda body: body["message"], 16_000),
    F.PAGERDUTY: (lambda body: body["payload"]["summary"], 1024),
}
"""The text that each service displays, and its maximum size."""


async def add_target(node: InProcessNode, hook: WebhookServer, format_: WebhookFormat) -> None:
    key = ROUTING_KEY if format_ is F.PAGERDUTY else ""
    request = replace(hook.request(format=format_), routing_key=key, url=f"{hook.url}?token=a%2Bb")
    await node.call(SET, request)


async def report(node: InProcessNode, *details: str) -> None:
    for number, text in enumerate(details):
        event = Event(EventType.BACKUP_FAILED, "vm/a", Severity.WARNING, f"failure {number}.")
        await node.propose(ReportEvent(replace(event, detail=text, remedy=text)))


@pytest.mark.parametrize("format_", list(F))
async def test_every_event_arrives_once_within_the_limit_of_the_service(
    node: InProcessNode, hook: WebhookServer, format_: WebhookFormat
) -> None:
    await add_target(node, hook, format_)
    await report(node, *["x" * 150] * 8, LONG_DETAIL)
    await wait_until_delivered(node)
    await node.call(TEST, r.SendTestNotificationRequest(name="hook"))
    read, limit = TEXTS[format_]
    texts = list(map(read, hook.messages))
    assert max(len(text.encode()) for text in texts) <= limit
    assert ["".join(texts).count(f"failure {number}.") for number in range(9)] == [1] * 9
    query = parse_qs(urlsplit(hook.requests[-1][0]).query)
    assert query["token"] == ["a+b"]
    if format_ in {F.SLACK, F.DISCORD}:
        assert all(text.count("`") == 6 and "<" not in text for text in texts)
    if format_ is F.DISCORD:
        assert (query["wait"], hook.messages[0]["allowed_mentions"]) == (["true"], {"parse": []})
    if format_ is F.NTFY:
        assert query["priority"] == ["3"] and "test message" in query["title"][0]


async def test_a_cleared_problem_resolves_its_alert(
    node: InProcessNode, hook: WebhookServer
) -> None:
    await add_target(node, hook, F.PAGERDUTY)
    await cordon(node)
    (alert,) = await until(lambda: [body for body in hook.messages if "node_cordoned" in str(body)])
    assert (alert["event_action"], alert["payload"]["source"]) == ("trigger", "n1")
    await node.call("NodeService/UncordonNode", r.UncordonNodeRequest(name="n1"))
    resolved = {
        "routing_key": ROUTING_KEY,
        "event_action": "resolve",
        "dedup_key": alert["dedup_key"],
    }
    await until(lambda: resolved in hook.messages)
    assert ROUTING_KEY not in str(node.state.notifications)


async def test_the_settings_of_a_format_are_checked(
    node: InProcessNode, hook: WebhookServer, mail: MailServer
) -> None:
    await node.call(SET, hook.request())
    assert not (await node.call(SET, hook.request(format=F.JSON))).changed
    assert (await node.call(SET, replace(hook.request(format=F.SLACK), url=""))).changed
    for request, field in (
        (hook.request(format=F.PAGERDUTY), "routing_key"),
        (replace(hook.request(format=F.PAGERDUTY), url=""), "url"),
        (replace(hook.request(), routing_key=ROUTING_KEY), "routing_key"),
        (mail.request(format=F.SLACK), "spec.format"),
    ):
        with pytest.raises(BlixardError) as caught:
            await node.call(SET, request)
        assert caught.value.field == field


async def test_rejected_messages_are_split_shortened_or_replaced(
    node: InProcessNode, hook: WebhookServer, mail: MailServer
) -> None:
    hook.accepts = lambda body: len(body["text"]) <= 2000 and "filtered" not in body["text"]
    mail.size_max = 2000
    await node.call(SET, hook.request())
    await node.call(SET, mail.request())
    await report(node, *["x" * 150] * 8, "y" * 1000, "filtered", "last")
    await wait_until_delivered(node)
    details = [event["detail"] for event in hook.events if event["subject"] == "vm/a"]
    assert details == [*["x" * 150] * 8, "y" * 100 + "...", "last"]
    assert [event["type"] for event in hook.events].count("rejected") == 1
    assert sum(message.get_content().count("warning: failure") for message in mail.messages) == 11


async def test_a_target_that_rejects_everything_loses_nothing(
    node: InProcessNode, hook: WebhookServer
) -> None:
    hook.status = 400
    await node.call(SET, hook.request())
    await report(node, "x" * 500)
    await node.until(lambda: node.state.notifications.targets["hook"].failures > 3)
    assert "x" * 500 in [queued.event.detail for queued in node.state.notifications.pending("hook")]
