"""Follows the guide to installing from an ISO file in Chromium, with a real guest."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from playwright.sync_api import Locator, expect

from blixard.client import Client
from blixard.model.cluster import Role
from blixard.model.vm import WaitCondition
from tests.support.programs.daemon import ROOT
from tests.support.vm.installer import INSTALLED, installer_iso
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import Visit, wait_loaded
from tests.system.e2e.conftest import node
from tests.web.test_console_guest import BOOT_SECTOR, client, visit

__all__ = ["client", "node", "visit"]
pytestmark = [pytest.mark.libvirt, pytest.mark.long]

NAME = "web-installed"


def test_system_is_installed_from_an_iso_and_boots_from_the_disk(
    visit: Visit, client: Client, tmp_path: Path
) -> None:
    iso = tmp_path / "setup.iso"
    iso.write_bytes(installer_iso(BOOT_SECTOR))
    page = visit.open("/", token=client.create_token("installer", Role.OPERATOR))
    # The test finds each control by the next bold text of the guide.
    labels = iter(re.findall(r"\*\*(.+?)\*\*", (ROOT / "docs/guides/installing.md").read_text()))

    def click(role: str = "button") -> None:
        wait_loaded(page)
        page.locator(f"role={role}[name=/^{next(labels)}\\W*\\d*$/]").first.click()

    def field() -> Locator:
        return page.get_by_label(re.compile(rf"^{next(labels)}\b"))

    def wait_for_console(text: str) -> None:
        client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text=text, timeout_seconds=120)

    click("link")
    click()
    field().set_input_files(iso)
    field().fill("setup")
    field().fill("1")
    click()
    expect(page.get_by_role("table", name=next(labels))).to_contain_text("setup:1")

    click("link")
    click("link")
    field().fill(NAME)
    field().select_option("setup:1")
    field().select_option("linux")
    field().fill("1")
    field().select_option("setup:1")
    wait_loaded(page)
    assert_accessible(page)
    click()

    expect(page.locator(".page-heading")).to_contain_text("Running")
    click("link")
    wait_for_console(f"{INSTALLED}ready:")
    expect(page.frame_locator("iframe").get_by_text("Connected", exact=True)).to_be_visible()

    click()
    click("menuitem")
    field().select_option(label="Empty")
    click()
    expect(page.get_by_role("heading", name=NAME, exact=True)).to_be_visible()
    assert next(labels, None) is None
    assert (client.vm(NAME).image, client.vm(NAME).spec.cdrom) == ("", "")

    client.stop_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.STOPPED], timeout_seconds=120)
    client.start_vm(NAME)
    wait_for_console("ready:")
