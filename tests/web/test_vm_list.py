"""The VM list: filters, groups, live updates, bulk actions and permissions."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.web import sample_data
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import navigate, wait_loaded
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, fill, press, row
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow

BATCH = ("batch-1", "batch-2", "batch-10")


def expect_rows(page: Page, *names: str) -> None:
    expect(page.locator("tr[data-vm] .vm-name a")).to_have_text(list(names))


@pytest.fixture
def batch(cluster: WebCluster) -> Iterator[None]:
    """Three stopped VMs."""
    for name in BATCH:
        spec = VmSpec(name=name, image=sample_data.IMAGE, memory_mib=64, labels={"job": name})
        cluster.client.create_vm(spec, power=Power.STOPPED)
        cluster.client.wait_vm(name, [WaitCondition.STOPPED])
    yield
    for vm in cluster.client.list_vms():
        if vm.spec.name.startswith("batch-"):
            cluster.client.delete_vm(vm.spec.name, force=True)
            cluster.client.wait_vm(vm.spec.name, [WaitCondition.ABSENT])


def test_a_viewer_filters_sorts_and_groups_but_cannot_change(ui: Ui) -> None:
    page = ui.open("/vms?q=label:app=shop", user="viewer")
    expect_rows(page, "db-1", "staging", "web-1", "web-2", "web-3")
    expect(page.get_by_role("checkbox")).to_have_count(0)
    expect(page.get_by_role("link", name="Create VM")).to_have_count(0)

    page.get_by_label("State", exact=True).select_option(label="Running")
    expect(page.get_by_label("Filter VMs")).to_have_value("label:app=shop state:running")
    page.get_by_role("button", name="Name", exact=True).click()
    expect_rows(page, "web-3", "web-2", "web-1", "db-1")
    assert "sort=-name" in page.url

    navigate(page, "/vms?q=portal&group=label:env")
    expect_rows(page, "acme-test", "acme-app")
    press(page, "env=dev")
    expect_rows(page, "acme-app")

    navigate(page, "/vms?q=sandbox")
    expect(page.locator(".vm-name")).to_have_attribute("title", sample_data.MARKUP)
    assert page.evaluate("window.injected") is None


@pytest.mark.usefixtures("batch")
def test_bulk_actions_show_a_plan_and_a_result_for_each_vm(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    page = ui.open("/vms?q=batch-", user="operator")
    expect_rows(page, *BATCH)
    client.start_vm("batch-2")
    expect(page.locator("tr[data-vm=batch-2]")).to_contain_text("Running")

    page.get_by_label("Select batch-1", exact=True).click()
    page.get_by_label("Select batch-10").click(modifiers=["Shift"])
    page.get_by_role("button", name="Start", exact=True).click()
    dialog = change(page, "vms.start")
    expect(row(page, "Selected VMs", "batch-2")).to_contain_text("Nothing to change")
    expect(dialog.locator("[data-equivalent=cli]")).to_have_text(
        "blixard vm start batch-1 batch-10"
    )
    assert client.vm("batch-1").power is Power.STOPPED, "the dry run changed the VM"
    assert_accessible(page)

    # A VM that disappears after its dry run fails without affecting the others.
    client.rename_vm("batch-10", "batch-11")
    expect_rows(page, "batch-1", "batch-2", "batch-11")
    press(page, "Start 2 VMs")
    expect(dialog).to_contain_text("1 succeeded, 1 failed, 1 skipped")
    assert client.vm("batch-1").power is Power.RUNNING
    page.keyboard.press("Escape")

    page.get_by_role("button", name="Label", exact=True).click()
    dialog = change(page, "vms.label")
    fill(dialog, key="team", value="data")
    wait_loaded(page)
    press(page, "Update 3 VMs")
    expect(dialog.locator("[data-status=done]")).to_have_count(3)
    assert client.vm("batch-2").spec.labels == {"job": "batch-2", "team": "data"}
    page.keyboard.press("Escape")

    page.get_by_label("Select all VMs").click()
    page.get_by_role("button", name="Delete", exact=True).click()
    dialog = change(page, "vms.delete")
    expect(dialog.locator("[data-status=planned]")).to_have_count(3)
    expect(dialog.locator("[data-confirm]")).to_be_disabled()
    fill(dialog, confirmation="delete")
    page.keyboard.press("Enter")
    expect(page.get_by_text("No VMs match")).to_be_attached()


@pytest.mark.long
def test_the_filtered_vms_or_a_tenant_are_exported_as_a_playbook(
    ui: Ui, cluster: WebCluster
) -> None:
    page = ui.open("/vms?q=sandbox", user="viewer")
    expect_rows(page, "sandbox")
    press(page, "Export playbook")
    preview = page.get_by_role("dialog").locator("pre")
    expect(preview).to_contain_text("name: VM sandbox")
    expect(preview).not_to_contain_text("acme-app")
    assert_accessible(page)

    page.get_by_label("Resources").select_option(label="Tenant acme")
    expect(preview).to_contain_text("name: VM acme-app")
    with page.expect_download() as download:
        press(page, "Download")
    assert download.value.suggested_filename == "acme.yml"
    expected = cluster.client.export_playbook(tenant="acme").playbook
    assert download.value.path().read_text() == expected
