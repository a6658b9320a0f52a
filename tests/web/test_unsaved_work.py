"""Input and running transfers are not lost without a question."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import Page, Route, expect

from blixard.model.cluster import Role
from tests.support.waiting import wait_until
from tests.support.web.browser import Visit, navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, fill, press
from tests.web.conftest import Ui
from tests.web.test_session import paste_token

pytestmark = pytest.mark.slow


def refuse_to_leave(visit: Visit, page: Page, *ways: str) -> list[str]:
    """Try each way to leave (Escape or a script), answer no, and return the questions."""
    visit.agrees, url = False, page.url
    visit.questions.clear()
    for number, way in enumerate(ways, 1):
        if way == "Escape":
            page.keyboard.press(way)
        else:
            page.evaluate(f"void setTimeout(() => {way})")

        def has_stayed(asked: int = number) -> bool:
            return len(visit.questions) == asked and page.evaluate("location.href") == url

        # Playwright delivers the question only during a call.
        wait_until(lambda: page.title() and has_stayed())
    visit.agrees = True
    return list(visit.questions)


@pytest.mark.long
def test_leaving_an_upload_asks_first(ui: Ui, cluster: WebCluster, tmp_path: Path) -> None:
    page = ui.open("/operations")
    navigate(page, "/images")
    held: list[Route] = []
    page.route("**/UploadVmImage*", lambda route: held.append(route))  # noqa: PLW0108
    press(page, "Upload image")
    dialog = change(page, "image.upload")
    for file, name, version in (
        ("Win11_24H2 (1).ISO", "win11", "24H2-1"),
        ("arch-x86_64.qcow2.xz", "arch-x86_64", "1"),
        ("alpine-virt-3.21.img", "alpine-virt", "3.21"),
    ):
        (tmp_path / file).write_bytes(b"alpine" * 1024)
        dialog.get_by_label("File").set_input_files(tmp_path / file)
        expect(dialog.get_by_label("Name")).to_have_value(name)
        expect(dialog.get_by_label("Version")).to_have_value(version)
    dialog.locator("[data-confirm]").click()

    ways = ("Escape", "Escape", "Escape", "history.back()", "location.reload()")
    *questions, reload = refuse_to_leave(ui.visits[0], page, *ways)
    assert reload == "beforeunload" and all("has not finished" in text for text in questions)
    expect(dialog).to_be_visible()
    held[0].continue_()
    expect(page.get_by_text("Uploaded alpine-virt:3.21")).to_be_visible()
    cluster.client.delete_image("alpine-virt", "3.21")


@pytest.mark.long
def test_only_a_form_with_input_asks(ui: Ui) -> None:
    page = ui.open("/networks")
    (visit,) = ui.visits
    press(page, "Create network")
    page.keyboard.press("Escape")
    expect(change(page, "network.set")).to_have_count(0)
    navigate(page, "/create-vm")
    assert visit.questions == []

    page.get_by_label("Description").fill("draft")
    refuse_to_leave(visit, page, "location.hash = '/hosts'", "history.back()", "location.reload()")
    expect(page.get_by_label("Description")).to_have_value("draft")
    page.go_back()

    press(page, "Create network")
    fill(page, **{"spec.name": "draft"})
    refuse_to_leave(visit, page, "Escape", "history.forward()")
    expect(page.get_by_label("Name")).to_have_value("draft")
    page.keyboard.press("Escape")
    expect(change(page, "network.set")).to_have_count(0)


def test_input_outlasts_the_session_only_for_the_same_user(ui: Ui, cluster: WebCluster) -> None:
    client, visit = cluster.client, ui.visit()
    visit.allow("status of 401")
    page = visit.open_loaded("/edit-vm/web-1", token=client.create_token("drafter", Role.ADMIN))

    def end_session() -> None:
        for token in client.tokens():
            if token.name == "drafter":
                client.revoke_token(token.id)
        expect(page.get_by_text("Your unsaved input is kept")).to_be_visible()
        expect(page.locator("[data-confirm]")).to_be_hidden()

    page.get_by_label("Description").fill("draft")
    end_session()
    paste_token(page, client.create_token("drafter", Role.ADMIN))
    expect(page.get_by_role("button", name="Save")).to_be_enabled()
    expect(page.get_by_label("Description")).to_have_value("draft")

    navigate(page, "/networks")
    press(page, "Create network")
    fill(page, **{"spec.name": "draft"})
    end_session()
    paste_token(page, client.create_token("drafter", Role.ADMIN))
    page.get_by_label("Name").click()
    expect(page.get_by_label("Name")).to_have_value("draft")

    end_session()
    paste_token(page, cluster.tokens["tenant"])
    expect(page.get_by_role("button", name="Account: tenant")).to_be_visible()
    expect(page.locator("dialog")).to_have_count(0)
