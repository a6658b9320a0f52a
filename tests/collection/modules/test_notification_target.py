"""blixard_notification_target against a daemon."""

from __future__ import annotations

from functools import partial

from tests.collection.modules.conftest import Task
from tests.support.notifications import URL_TOKEN, WebhookServer


def test_a_target_is_set_idempotently_and_its_secrets_are_never_returned(task: Task) -> None:
    with WebhookServer() as server:
        hook = partial(task, "notification_target", name="hook", type="webhook")
        secrets = {"url": server.url, "headers": {"X-Key": 12345678}}
        results = [hook(check=check, **secrets) for check in (True, False, False)]
        assert [result["changed"] for result in results] == [True, True, False]
        assert results[0]["diff"] == results[1]["diff"]
        assert URL_TOKEN not in str(results) and "12345678" not in str(results)
        assert not hook()["changed"]
        assert 'secrets: "(new)"' in hook(check=True, url=f"{server.url}2")["diff"]["after"]
        narrowed = hook(min_severity="critical")
        assert narrowed["changed"] and narrowed["target"]["header_names"] == ["X-Key"]
        assert hook(fails=True, sender="a@example.com")["error"]["code"] == "invalid_argument"
        pager = partial(hook, format="pagerduty", url=server.url, routing_key="routing-secret\n")
        results = [pager(check=check) for check in (True, False, False)]
        assert [result["changed"] for result in results] == [True, True, False]
        assert "pagerduty" in results[0]["diff"]["after"] and "routing-secret" not in str(results)

        removals = [hook(state="absent", check=check)["changed"] for check in (True, False, False)]
        assert removals == [True, True, False]


def test_public_headers_join_the_secret_headers(task: Task) -> None:
    with WebhookServer() as server:
        hook = partial(task, "notification_target", name="hook", type="webhook", url=server.url)
        assert hook(headers={"X-Key": None}, fails=True)["msg"].startswith("headers.X-Key: has no")
        hook(headers={"X-Key": "secret", "X-Priority": "1"})
        assert not hook(headers={"X-Key": "secret\n"}, public_headers={"X-Priority": 1})["changed"]
        twice = hook(headers={"X-Key": "a"}, public_headers={"x-key": "b"}, fails=True)
        assert twice["error"]["field"] == "public_headers.x-key"
        assert "resets, headers (X-Key)" in hook(public_headers={"X-Priority": 1})["warnings"][0]
        hook(state="absent")
