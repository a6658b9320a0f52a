"""Checks that the browser tests notice the faults that they exist to find."""

from __future__ import annotations

import pytest
from playwright.sync_api import Browser, Page

from tests.support.web.accessibility import accessibility_findings
from tests.support.web.browser import Visit

pytestmark = pytest.mark.slow

# The test answers these addresses inside the browser, so no connection is made.
NODE = "https://127.0.0.1:1"
OTHER_SERVER = "https://127.0.0.2:1"


def show(visit: Visit, body: str, policy: str = "") -> Page:
    document = f"<!doctype html><html lang=en><title>Test</title><main>{body}</main>"
    headers = {"Content-Type": "text/html", "Content-Security-Policy": policy}
    visit.context.route("**/*", lambda route: route.fulfill(body=document, headers=headers))
    return visit.open()


@pytest.mark.long
@pytest.mark.parametrize(
    ("body", "policy", "problem"),
    [
        ("<script>console.error('broken')</script>", "", "console: broken"),
        ("<script>throw new Error('broken')</script>", "", "uncaught: Error: broken"),
        ("<p style='color: red'>text</p>", "style-src 'self'", "Content Security Policy"),
        (f"<img alt='' src='{OTHER_SERVER}/pixel'>", "", "request to another server"),
    ],
)
def test_visit_fails_on_a_problem(browser: Browser, body: str, policy: str, problem: str) -> None:
    with pytest.raises(AssertionError, match=problem), Visit(browser, NODE) as visit:
        show(visit, body, policy)


@pytest.mark.long
def test_axe_runs_under_a_strict_policy_and_finds_an_unnamed_button(browser: Browser) -> None:
    with Visit(browser, NODE) as visit:
        findings = accessibility_findings(show(visit, "<button></button>", "default-src 'self'"))
    assert [finding.split()[0] for finding in findings] == ["button-name"]
