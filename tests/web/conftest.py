"""Fixtures for tests of the web UI in Chromium."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, ViewportSize

from tests.support.web.browser import DESKTOP, Theme, Visit, chromium
from tests.support.web.cluster import WebCluster, web_cluster

_HERE = Path(__file__).parent


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.path.is_relative_to(_HERE) and "browser" in getattr(item, "fixturenames", ()):
        item.add_marker(pytest.mark.programs)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Chromium. It ends with the module, because no coroutine test can run while it is open."""
    with chromium() as started:
        yield started


@pytest.fixture(scope="session")
def cluster() -> Iterator[WebCluster]:
    """The sample cluster. All tests share it, so a test must undo its changes to the samples."""
    with web_cluster() as started:
        yield started


@dataclass
class Ui:
    """Opens signed-in pages, each in a browser profile of its own."""

    browser: Browser
    cluster: WebCluster
    stack: ExitStack
    visits: list[Visit] = field(default_factory=list)

    def visit(
        self, *, node: str = "n1", theme: Theme = "light", viewport: ViewportSize = DESKTOP
    ) -> Visit:
        """Return a new browser profile that has no tab and is not signed in."""
        visit = Visit(self.browser, self.cluster.origin(node), theme=theme, viewport=viewport)
        self.visits.append(self.stack.enter_context(visit))
        return visit

    def open(
        self,
        route: str = "/",
        *,
        user: str = "admin",
        node: str = "n1",
        theme: Theme = "light",
        viewport: ViewportSize = DESKTOP,
    ) -> Page:
        """Open a route as one of the cluster's `USERS`, and wait until the screen has loaded."""
        visit = self.visit(node=node, theme=theme, viewport=viewport)
        return visit.open_loaded(route, token=self.cluster.tokens[user])

    def allow(self, pattern: str) -> None:
        """Accept the problems that match a regular expression in the pages opened so far."""
        for visit in self.visits:
            visit.allow(pattern)


@pytest.fixture
def ui(browser: Browser, cluster: WebCluster) -> Iterator[Ui]:
    """Pages of the sample cluster. The test fails if a page reports a problem; see `Visit`."""
    with ExitStack() as stack:
        yield Ui(browser, cluster, stack)
