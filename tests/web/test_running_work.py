"""A dialog's button either cancels the work, or says that the work continues."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, Route, expect

from tests.support.waiting import wait_until
from tests.support.web.cluster import WebCluster, web_cluster
from tests.web.conftest import Ui
from tests.web.equivalents.case import Case, open_case
from tests.web.equivalents.vm_scenarios import create_vms, on_vm, on_vms

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebCluster]:
    directory = tmp_path_factory.mktemp("images")
    with web_cluster(filled=False) as started:
        for name in ("base", "next"):
            (directory / name).write_bytes(name.encode() * 1024)
            started.client.upload_image(directory / name, name, "1", tenant="shared")
        create_vms(started, "app")
        yield started


def confirm_and_hold(page: Page, case: Case, method: str) -> tuple[Locator, Route]:
    """Confirm a dialog, and return its form and its call of a method, which is held back."""
    form, held = open_case(page, case), list[Route]()
    page.route(f"**/{method}*", lambda route: held.append(route))  # noqa: PLW0108
    form.locator("[data-confirm]").click()
    # Playwright delivers the call only during another call.
    wait_until(lambda: page.title() and held)
    return form, held[0]


def close_while_running(page: Page, case: Case, method: str) -> Route:
    form, call = confirm_and_hold(page, case, method)
    expect(form.get_by_text("The change continues if you close")).to_be_in_viewport()
    expect(form.get_by_role("button", name="Cancel")).to_have_count(0)
    form.get_by_role("button", name="Close", exact=True).click()
    expect(page.get_by_text("The change continues", exact=True)).to_be_visible()
    return call


def test_a_rebuild_continues_and_reports_its_result(ui: Ui, cluster: WebCluster) -> None:
    case = on_vm("vm.rebuild", "app", "Rebuild", {"image": "next:1", "confirmation": "app"}, {})
    page, (visit,) = ui.open(case.route), ui.visits
    call = close_while_running(page, case, "StopVm")
    visit.agrees = False  # Closing the tab now would leave the VM stopped.
    page.evaluate("void setTimeout(() => location.reload())")
    wait_until(lambda: page.title() and visit.questions == ["beforeunload"])
    call.continue_()
    expect(page.get_by_text("Requested a new root disk for app")).to_be_visible()
    assert cluster.client.vm("app").spec.image == "next:1"


def test_a_token_is_shown_after_its_dialog_was_closed(ui: Ui) -> None:
    case = Case("token.create", "/access/tokens", ["Create token"], {"name": "late"}, {})
    page = ui.open(case.route)
    close_while_running(page, case, "CreateToken").continue_()
    expect(page.get_by_role("dialog", name="Created the token late")).to_contain_text("Copy")


def test_a_backup_starts_after_its_dialog_was_closed(ui: Ui, cluster: WebCluster) -> None:
    case = Case("backup.create", "/vms/app/backups", ["Back up now"], {}, {})
    page = ui.open(case.route)
    close_while_running(page, case, "BackupVm").continue_()
    wait_until(lambda: page.title() and cluster.client.vm_backups(store="nas"))
    expect(page.get_by_text("The change failed")).to_have_count(0)


def test_a_request_that_could_not_be_skipped_is_reported(ui: Ui) -> None:
    case = on_vms("vms.label", "app", "Label", {"key": "a", "value": "b"}, {})
    page = ui.open(case.route)
    form, call = confirm_and_hold(page, case, "ApplyVm")
    form.get_by_role("button", name="Skip the rest").click()
    expect(form).to_have_count(0)
    call.continue_()
    expect(page.get_by_text("app was not skipped")).to_be_visible()


def test_cancel_aborts_an_upload(ui: Ui) -> None:
    fields: dict[str, str | Path] = {"size_bytes": Path(__file__), "name": "a", "version": "1"}
    case = Case("image.upload", "/images", ["Upload image"], fields, {})
    page = ui.open(case.route)
    form, _ = confirm_and_hold(page, case, "UploadVmImage")
    with page.expect_event("requestfailed", lambda request: "UploadVmImage" in request.url):
        form.get_by_role("button", name="Cancel").click()
    expect(page.locator(".toast")).to_have_count(0)
