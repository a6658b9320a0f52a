"""Signing in to the web UI in Chromium: with a link, and through a real identity provider."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from blixard.client import Client
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.security.oidc_provider import Provider, oidc_provider
from tests.support.web.browser import Visit

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def provider(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Provider]:
    with oidc_provider(tmp_path_factory.mktemp("oidc")) as provider:
        yield provider


@pytest.fixture(scope="module")
def daemon(provider: Provider) -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        daemon = DaemonProcess(root, settings=provider.settings)
        daemon.start()
        provider.register(f"{daemon.https_endpoint}/ui/")
        yield daemon
        daemon.close()


@pytest.fixture
def visit(browser: Browser, daemon: DaemonProcess, provider: Provider) -> Iterator[Visit]:
    with Visit(browser, daemon.https_endpoint, other_origins=[provider.issuer]) as visit:
        yield visit


def sign_in_at_provider(page: Page, user: str) -> None:
    page.get_by_role("button", name="Sign in with Example SSO").click()
    page.get_by_role("link", name=user).click()


def test_link_signs_in_once_and_leaves_no_code_in_the_address(
    visit: Visit, daemon: DaemonProcess
) -> None:
    with Client(daemon.endpoint) as local:
        link = local.create_sign_in_link(valid_for_seconds=600)
        page = visit.context.new_page()
        page.goto(link.url)
        page.get_by_role("button", name=f"Account: {link.session.name}").click()
        assert "blxs_" not in page.url
        with page.expect_response("**/session/end"):
            page.get_by_role("menuitem", name="Sign out").click()
        assert link.session.id not in {session.id for session in local.sessions()}
    visit.allow("status of 401")
    page.goto(link.url)
    expect(page.get_by_text("run blixard ui for a new link")).to_be_visible()


def test_provider_signs_in_a_mapped_user_and_returns_to_the_requested_screen(visit: Visit) -> None:
    page = visit.open("/volumes")
    sign_in_at_provider(page, "bob")
    expect(page.get_by_role("button", name="Account: bob@example.com")).to_be_visible()
    assert page.url == visit.url("/volumes")


@pytest.mark.long
def test_page_explains_why_an_unmapped_user_is_refused(visit: Visit) -> None:
    visit.allow("status of 403")
    page = visit.open()
    sign_in_at_provider(page, "carol")
    expect(page.get_by_text("carol@example.com is not in a group that has access")).to_be_visible()
