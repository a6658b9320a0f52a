"""The screens for tokens, quotas, policies and the audit log."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from blixard.client import Client
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts
from tests.support.web import journey
from tests.support.web.browser import navigate, wait_loaded
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, choose, confirm, fill, press, row
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow


def test_token_made_in_the_browser_works_until_it_is_revoked(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/access/tokens")
    press(page, "Create token")
    dialog = change(page, "token.create")
    fill(dialog, name="acme-reports", tenants="acme")
    confirm(dialog)
    token = page.get_by_role("dialog").locator("pre").inner_text()
    press(page, "Done")

    with Client(cluster.origin(), token=token, ca_file=cluster.daemons["n1"].ca_file) as client:
        assert {vm.tenant for vm in client.list_vms()} == {"acme"}
        press(page, "Revoke acme-reports")
        confirm(change(page, "token.revoke"))
        expect(row(page, "API tokens", "acme-reports")).to_have_count(0)
        with pytest.raises(BlixardError) as refused:
            client.list_vms()
    assert refused.value.code is Code.UNAUTHENTICATED


@pytest.mark.long
def test_administrator_ends_another_users_session(ui: Ui, cluster: WebCluster) -> None:
    visit = ui.visit()
    link = cluster.client.create_sign_in_link(role=Role.VIEWER, tenants=["initech"])
    other = journey.sign_in_with_link(visit, link.url)
    visit.allow("status of 401 ")
    page = ui.open("/access/sessions")
    row(page, "Browser sessions", "initech").get_by_role("button", name="End").click()
    dialog = change(page, "session.end")
    expect(dialog.locator("[data-equivalent=cli]")).to_contain_text("blixard token revoke")
    dialog.locator("[data-confirm]").click()
    expect(other.get_by_text("Sign in again")).to_be_visible()


def test_quota_and_policy_are_set_and_removed(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/access/quotas")
    press(page, "Set quota")
    dialog = change(page, "quota.set")
    fill(dialog, **{"tenant": "globex", "limits.vms": "3", "limits.memory_mib": "1.5"})
    fill(dialog, **{"extra_limits.devices": "2"})
    dialog.get_by_text("CPU and I/O of each VM").click()
    fill(dialog, **{"vm_limits.max_cpu_limit": "1.5"})
    confirm(dialog)
    assert cluster.client.quota("globex").limits == Amounts(vms=3, memory_mib=1536)
    assert cluster.client.quota("globex").extra_limits.devices == 2
    assert cluster.client.quota("globex").vm_limits.max_cpu_limit == 1.5
    choose(page, "Actions for globex", "Show resources")
    expect(row(page, "Resources", "globex")).to_contain_text("quota")
    page.keyboard.press("Escape")
    choose(page, "Actions for globex", "Remove quota")
    confirm(change(page, "quota.remove"))
    expect(row(page, "Tenant quotas", "globex")).to_have_count(0)

    navigate(page, "/access/policies")
    press(page, "Add policy")
    dialog = change(page, "policy.set")
    fill(dialog, name="globex", text="forbid everything")
    expect(dialog).to_contain_text("The text would be rejected")
    fill(dialog, text='forbid (principal, action, resource) when { resource.tenant == "globex" };')
    expect(dialog).to_contain_text("The text is valid")
    confirm(dialog)
    choose(page, "Actions for globex", "Delete")
    confirm(change(page, "policy.delete"))
    assert "globex" not in {policy.name for policy in cluster.client.policies()}


@pytest.mark.long
def test_audit_log_pages_backwards_without_gaps_or_repeats(ui: Ui, cluster: WebCluster) -> None:
    for limit in range(1, 61):
        cluster.client.set_quota("audited", Amounts(vms=limit))
    cluster.client.remove_quota("audited")
    page = ui.open("/audit", user="auditor")
    fill(page, tenant="audited")
    page.keyboard.press("Enter")
    expect(page).to_have_url(f"{cluster.origin()}/ui/#/audit?tenant=audited")
    wait_loaded(page)

    records = page.get_by_role("table", name="Audit log").locator("tbody tr")
    expect(records).to_have_count(50)
    expect(records.first).to_contain_text("RemoveTenantQuota")
    press(page, "Load older records")
    expect(records).to_have_count(61)
    expect(page.get_by_role("button", name="Load older records")).to_have_count(0)
