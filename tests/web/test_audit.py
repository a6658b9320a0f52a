"""The audit log's screen shows what happened, whichever call caused it."""

from __future__ import annotations

import pytest
from playwright.sync_api import Locator, Page, expect

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.notification import NotificationTargetSpec, TargetType
from blixard.model.vm import DesiredState, VmSpec, WaitCondition
from tests.support.notifications import WebhookServer
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.sample_data import IMAGE
from tests.web.conftest import Ui
from tests.web.test_session import paste_token

pytestmark = pytest.mark.slow


def records(page: Page) -> Locator:
    return page.get_by_role("table", name="Audit log").locator("tbody tr")


def test_a_deletion_and_a_stop_through_apply_are_found(ui: Ui, cluster: WebCluster) -> None:
    client, spec = cluster.client, VmSpec(name="applied", image=IMAGE, memory_mib=64)
    client.apply_vm(spec, state=DesiredState.STARTED)
    client.wait_vm("applied", [WaitCondition.RUNNING])
    client.apply_vm(VmSpec(name="applied", memory_mib=128))
    client.apply_vm(VmSpec(name="applied"), state=DesiredState.STOPPED)
    client.wait_vm("applied", [WaitCondition.STOPPED])
    client.apply_vm(VmSpec(name="applied"), state=DesiredState.ABSENT)
    client.wait_vm("applied", [WaitCondition.ABSENT])

    page = ui.open("/audit?vm=applied", user="auditor")
    expect(records(page)).to_contain_text(["DeleteVm", "StopVm", "UpdateVm", "CreateVm"])
    for action in ("DeleteVm", "StopVm", "UpdateVm"):
        navigate(page, f"/audit?vm=applied&method={action}")
        expect(records(page)).to_contain_text([action])
        expect(records(page)).to_have_count(1)
    records(page).get_by_role("button").click()
    expect(page.get_by_role("dialog")).to_contain_text("memory_mib: 64 → 128")


def test_sign_ins_are_shown_by_default(ui: Ui, cluster: WebCluster) -> None:
    visit = ui.visit()
    visit.allow("status of 401")
    page = visit.open("/audit")
    paste_token(page, "blx_wrong")
    expect(page.get_by_label("API token")).to_have_attribute("aria-invalid", "true")
    paste_token(page, cluster.client.create_token("signer", Role.AUDITOR))
    expect(records(page).filter(has_text="signer").filter(has_text="SignIn")).to_contain_text("OK")
    navigate(page, "/audit?result=refused")
    expect(records(page).filter(has_text="SignIn").first).to_contain_text("Unauthenticated")


def test_a_call_that_failed_is_not_ok(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    with pytest.raises(BlixardError):
        list(client.exec_vm("web-1", ["/no/such/program"]))
    with WebhookServer() as hook:
        hook.status = 400
        spec = NotificationTargetSpec(name="broken", type=TargetType.WEBHOOK)
        client.set_notification_target(spec, url=hook.url)
        try:
            with pytest.raises(BlixardError):
                client.send_test_notification("broken")
        finally:
            client.delete_notification_target("broken")

    page = ui.open("/audit", user="auditor")
    for action in ("ExecInVm", "SendTestNotification"):
        newest = records(page).filter(has_text=action).first
        expect(newest.locator(".badge.tone-danger")).to_be_visible()


def test_a_denied_dry_run_is_marked(ui: Ui, cluster: WebCluster) -> None:
    token = cluster.client.create_token("planner", Role.VIEWER)
    page = ui.open("/audit?principal=planner", user="auditor")
    for dry_run in (True, False):
        reply = page.request.post(
            f"{cluster.origin()}/v1/VolumeService/ApplyVolume",
            headers={"Authorization": f"Bearer {token}"},
            data={"name": "planned", "size_mib": 1, "dry_run": dry_run},
        )
        assert reply.status == 403
    page.get_by_role("button", name="Refresh").click()
    expect(records(page)).to_have_count(2)
    expect(records(page).filter(has_text="(dry run)")).to_have_count(1)
