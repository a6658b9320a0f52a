"""The servers that receive notifications."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.notifications import MailServer, WebhookServer, shorten_timers


@pytest.fixture(autouse=True)
def short_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    shorten_timers(monkeypatch)


@pytest.fixture
def mail() -> Iterator[MailServer]:
    with MailServer() as server:
        yield server


@pytest.fixture
def hook() -> Iterator[WebhookServer]:
    with WebhookServer() as server:
        yield server
