"""Signing in and out in the browser, and sharing a session between tabs."""

from __future__ import annotations

import pytest
from playwright.sync_api import Page, expect

from blixard.model.cluster import Role
from tests.support.web.browser import TOKEN_KEY
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import choose, row
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow

# The timer is recognized by its length, OTHER_TABS_WAIT_MS.
HOLD_WAIT_FOR_OTHER_TABS = """{
  const schedule = setTimeout;
  window.setTimeout = (action, ms) => {
    if (ms !== 200 || window.endWait) return schedule(action, ms);
    window.endWait = action;
  };
}"""


def paste_token(page: Page, token: str) -> None:
    page.get_by_label("API token").fill(token)
    page.keyboard.press("Enter")


def stored_token(page: Page) -> object:
    return page.evaluate("(key) => sessionStorage.getItem(key)", TOKEN_KEY)


def test_tabs_share_a_session_from_sign_in_to_sign_out(ui: Ui, cluster: WebCluster) -> None:
    visit = ui.visit()
    visit.allow("status of 401")
    first = visit.open("/operations")
    paste_token(first, "blx_wrong")
    expect(first.get_by_label("API token")).to_have_attribute("aria-invalid", "true")
    assert stored_token(first) is None

    paste_token(first, cluster.tokens["viewer"])
    expect(first.locator("h1")).to_have_text("Operations")
    second = visit.open("/nowhere")
    expect(second.locator("h1")).to_have_text("Page not found")
    assert visit.context.cookies() == []
    session = stored_token(first)
    assert session not in {None, cluster.tokens["viewer"]}

    with second.expect_response("**/session/end"):
        choose(second, "Account: viewer", "Sign out")
    for page in (first, second):
        expect(page.get_by_text("You are signed out")).to_be_visible()
        assert stored_token(page) is None
    # A tab that was on another site has missed the sign-out, and still has the session's token.
    returning = visit.open("/vms", token=str(session))
    expect(returning.get_by_label("API token")).to_be_visible()


def test_going_back_after_a_sign_out_finds_no_session(ui: Ui, cluster: WebCluster) -> None:
    visit = ui.visit()
    visit.allow("status of 401")
    first = visit.open("/operations")
    paste_token(first, cluster.client.create_token("pasted", Role.VIEWER))
    expect(first.locator("h1")).to_have_text("Operations")
    second = visit.open("/operations")
    expect(second.locator("h1")).to_have_text("Operations")
    second.goto("about:blank")
    sessions = row(ui.open("/access/sessions"), "Browser sessions", "pasted")
    expect(sessions).to_have_count(1)

    choose(first, "Account: pasted", "Sign out")
    expect(sessions).to_have_count(0)
    second.go_back()
    expect(second.get_by_label("API token")).to_be_visible()
    first.reload()
    expect(first.get_by_label("API token")).to_be_visible()


def test_sign_out_keeps_its_notice_when_the_wait_for_other_tabs_ends(
    ui: Ui, cluster: WebCluster
) -> None:
    visit = ui.visit()
    visit.open_loaded("/operations", token=cluster.tokens["viewer"])
    visit.context.add_init_script(HOLD_WAIT_FOR_OTHER_TABS)
    page = visit.open("/nowhere")
    choose(page, "Account: viewer", "Sign out")
    expect(page.get_by_text("You are signed out")).to_be_visible()
    page.evaluate("() => { endWait(); return new Promise(requestAnimationFrame); }")
    assert page.get_by_text("You are signed out").is_visible()


def test_a_revoked_token_ends_the_session_and_keeps_the_address(
    ui: Ui, cluster: WebCluster
) -> None:
    visit = ui.visit()
    visit.allow("status of 401")
    page = visit.open("/vms?q=web", token=cluster.client.create_token("leaver", Role.VIEWER))
    expect(page.locator("tr[data-vm=web-1]")).to_be_visible()

    (token,) = (token for token in cluster.client.tokens() if token.name == "leaver")
    cluster.client.revoke_token(token.id)
    expect(page.get_by_text("token was revoked")).to_be_visible()
    assert stored_token(page) is None

    # The next user sees none of the previous user's rows.
    paste_token(page, cluster.tokens["tenant"])
    expect(page.get_by_text("No VMs match")).to_be_visible()
    expect(page.get_by_label("Filter VMs")).to_have_value("web")


def test_missing_libraries_are_explained(ui: Ui) -> None:
    visit = ui.visit()
    visit.allow("status of 404")
    visit.context.route("**/vendor/**", lambda route: route.fulfill(status=404))
    page = visit.open()
    expect(page.locator("h1")).to_have_text("The web UI is not fully installed")
    expect(page.locator("main")).to_contain_text("blixard doctor")
