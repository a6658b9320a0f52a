"""The screen of notification targets, with a real webhook server."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from tests.support.notifications import URL_TOKEN, WebhookServer
from tests.support.web.cluster import WebCluster, web_cluster
from tests.support.web.dialogs import choose
from tests.web.conftest import Ui
from tests.web.equivalents.case import Case, press_button

pytestmark = pytest.mark.long


@pytest.fixture
def cluster() -> Iterator[WebCluster]:
    """A cluster without the samples, whose problems would reach the webhook too."""
    with web_cluster(filled=False) as started:
        yield started


def test_a_webhook_is_created_tested_and_deleted(ui: Ui, cluster: WebCluster) -> None:
    route = "/notifications"
    page = ui.open(route)
    with WebhookServer() as hook:
        fields = {"spec.name": "chat", "spec.type": "webhook", "url": hook.url}
        fields["headers"] = "X-Key: header-secret"
        fields |= {"spec.format": "pagerduty", "routing_key": "routing-secret"}
        texts = press_button(page, Case("notification.set", route, ["Create target"], fields, {}))
        assert "{{ webhook_url }}" in texts.ansible and "--url-file" in texts.cli
        expect(page.get_by_role("main")).to_contain_text(hook.origin)
        for secret in (URL_TOKEN, "header-secret", "routing-secret"):
            assert secret not in str(texts) + page.content()

        choose(page, "Actions for chat", "Send a test message")
        expect(page.get_by_text("chat has accepted a test message")).to_be_visible()
        assert hook.requests[-1][1]["X-Key"] == "header-secret"
        assert hook.messages[-1]["routing_key"] == "routing-secret"

        press_button(
            page, Case("notification.delete", route, [("Actions for chat", "Delete")], {}, {})
        )
        assert not cluster.client.notification_targets()
