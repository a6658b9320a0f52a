"""The screens show each VM's last backup, and the VMs that no schedule backs up."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import fill
from tests.web.conftest import Ui

pytestmark = pytest.mark.long


def test_coverage_is_shown_and_follows_backups(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/backups/schedules")
    expect(page.get_by_text("5 VMs without a backup schedule")).to_be_visible()
    page.get_by_role("link", name="Show the VMs").click()
    desktop = page.get_by_role("row").filter(has_text="desktop")
    expect(desktop).to_contain_text("No schedule")
    expect(page.get_by_role("link", name="db-1")).to_have_count(0)
    expect(page.get_by_role("columnheader", name="Tenant")).to_be_visible()
    backup = cluster.client.backup_vm("desktop")
    expect(desktop.locator("time")).to_be_visible()
    cluster.client.delete_vm_backups([backup.id], name="desktop")
    expect(desktop).to_contain_text("No schedule")

    navigate(page, "/vms/db-1")
    expect(page.get_by_text("in store nas")).to_be_visible()
    expect(page.get_by_role("link", name="nightly")).to_be_visible()
    navigate(page, "/edit-vm/db-1")
    fill(page, **{"spec.labels": "owner=dba"})
    expect(page.get_by_text("No schedule backs up VM db-1 after this change")).to_be_visible()
