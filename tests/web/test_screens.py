"""What must hold on every screen: accessibility, a fit on phones, and the limits of each role."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import Page, expect

from tests.support.programs.daemon import ROOT
from tests.support.web import sample_data
from tests.support.web.accessibility import accessibility_findings, horizontal_overflow
from tests.support.web.browser import DESKTOP, PHONE, THEMES, navigate
from tests.support.web.screens import ROUTES, routes
from tests.web.conftest import Ui

CHANGING = re.compile(r"^(Create|Upload|Fetch|Set|Add|Drain|Rebalance|Disarm|Revoke|Actions)\b")


def offered_routes(page: Page) -> list[str]:
    """Return the routes that the navigation links to."""
    links = page.get_by_role("navigation", name="Main").get_by_role("link").all()
    offered = [(link.get_attribute("href") or "").removeprefix("#") for link in links]
    return list(dict.fromkeys(offered))


def test_list_of_screens_covers_the_route_table() -> None:
    table = (ROOT / "blixard/web/app/routes.js").read_text()
    paths = re.findall(r'path: "([^"]+)"', table)
    patterns = [re.sub(r":\w+", "[^/]+", re.sub(r"/:\w+\?", "(/[^/]+)?", path)) for path in paths]
    missing = [
        path
        for path, pattern in zip(paths, patterns, strict=True)
        if not any(
            re.fullmatch(pattern, route.partition("?")[0]) for route in (*ROUTES, "/operations/ID")
        )
    ]
    assert paths
    assert missing == []


@pytest.mark.slow
def test_every_screen_is_accessible_and_fits_a_phone(ui: Ui) -> None:
    page = ui.open()
    problems = []
    for route in routes(ui.cluster.client):
        page.set_viewport_size(DESKTOP)
        navigate(page, route)
        for theme in THEMES:
            page.emulate_media(color_scheme=theme)
            # Only the colours differ between the themes.
            findings = accessibility_findings(page, colors_only=theme != THEMES[0])
            problems += [f"{route} ({theme}): {finding}" for finding in findings]
        page.set_viewport_size(PHONE)
        if overflow := horizontal_overflow(page):
            problems.append(f"{route} is {overflow} pixels too wide for a phone")
    assert not problems, "\n".join(problems)


@pytest.mark.slow
def test_viewer_is_offered_no_change_and_no_screen_that_is_denied(ui: Ui) -> None:
    page = ui.open(user="viewer")
    offered = offered_routes(page)
    assert {"/vms", "/hosts", "/images", "/backups"} <= set(offered)
    assert "/audit" not in offered
    for route in (*offered, "/hosts/n1", "/backups/schedules"):
        navigate(page, route)
        buttons = page.get_by_role("button", name=CHANGING)
        if route == "/access":  # A tenant's menu has one entry that changes nothing.
            menus = page.get_by_role("button", name=re.compile("^Actions"))
            menus.first.click()
            expect(page.get_by_role("menuitem")).to_have_text(["Show resources"])
            page.keyboard.press("Escape")
            expect(buttons).to_have_count(menus.count())
        else:
            expect(buttons).to_have_count(0)


@pytest.mark.slow
def test_tenant_sees_only_its_own_resources(ui: Ui) -> None:
    page = ui.open(user="tenant")
    others = [name for name in sample_data.VM_NAMES if not name.startswith(sample_data.TENANT)]
    offered = offered_routes(page)
    assert "/audit" not in offered
    for route in (
        *offered,
        "/hosts/n2",
        "/hosts/n2/vms",
        "/hosts/n2/disks",
        "/hosts/n2/images",
        "/backups/schedules",
    ):
        navigate(page, route)
        text = page.get_by_role("main").inner_text()
        assert [name for name in others if name in text] == [], route
    navigate(page, "/vms")
    expect(page.get_by_role("link", name="acme-app", exact=True)).to_be_visible()
