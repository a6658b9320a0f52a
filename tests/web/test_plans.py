"""Plans and their results show each host's outcome, and put warnings where they are seen."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model.cluster import Role
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, choose, confirm, fill, press, row
from tests.support.web.sample_data import IMAGE
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow


def test_a_new_pool_shows_the_result_of_each_host(
    ui: Ui, cluster: WebCluster, tmp_path: Path
) -> None:
    page = ui.open("/pools")
    press(page, "Create pool")
    dialog = change(page, "pool.set")
    fill(dialog, **{"spec.name": "checked", "spec.path": str(tmp_path)})
    expect(dialog.locator("datalist option[value=acme]")).to_have_count(1)
    for label in ("n2", "n3", "not a mount point"):
        dialog.get_by_label(label).check()
    expect(dialog.get_by_text("has the directory")).to_contain_text(["n2", "n3"])
    expect(dialog.locator(".diff")).to_contain_text(f"+ path: {tmp_path}")

    dialog.get_by_label("not a mount point").uncheck()
    press(page, "2 warnings")
    expect(dialog.get_by_text("Unavailable on n3: nothing is mounted")).to_be_in_viewport()
    assert_accessible(page)
    confirm(dialog)
    try:
        expect(page.locator(".toast.tone-warn .message-line")).to_contain_text(["n2", "n3"])
        choose(page, "Actions for checked", "Edit")
        expect(dialog.get_by_label("Path")).to_have_value(str(tmp_path))
    finally:
        cluster.client.delete_pool("checked")


def test_an_rbd_pool_is_tested_in_the_plan_and_its_key_is_never_shown(
    ui: Ui, cluster: WebCluster, rbd_pool: CephConnection
) -> None:
    page = ui.open("/pools")
    press(page, "Create pool")
    dialog = change(page, "pool.set")
    dialog.get_by_label("Storage").select_option("rbd")
    connection = {"spec.ceph_monitors": rbd_pool.monitors[0], "spec.ceph_user": rbd_pool.user}
    names = {"spec.name": "ceph", "spec.ceph_pool": "missing"}
    fill(dialog, **names, **connection, ceph_key=rbd_pool.key)
    expect(dialog).to_contain_text("Ceph has no pool missing")
    fill(dialog, **{"spec.ceph_pool": rbd_pool.pool, "spec.ceph_data_pool": rbd_pool.pool})
    expect(dialog.locator(".diff")).to_contain_text("+ ceph_data_pool: ")
    expect(dialog.locator(".diff")).to_contain_text("+ driver: rbd")
    assert rbd_pool.key not in (dialog.text_content() or "")
    assert_accessible(page)
    confirm(dialog)
    try:
        expect(row(page, "Pools", "ceph")).to_contain_text("Ceph RBD")
        choose(page, "Actions for ceph", "Edit")
        expect(dialog.get_by_label("Monitors")).to_have_value(rbd_pool.monitors[0])
        fill(dialog, **{"spec.quotas_mib": "acme=2"})
        confirm(dialog)
        assert cluster.client.pool("ceph").spec.quotas_mib == {"acme": 2048}
    finally:
        cluster.client.delete_pool("ceph")


@pytest.mark.long
def test_a_drain_shows_its_warnings_first_and_its_toast_expires(
    ui: Ui, cluster: WebCluster
) -> None:
    client = cluster.client
    page = ui.open("/hosts/n3")
    choose(page, "Actions", "Acquire maintenance lock")
    dialog = change(page, "maintenance.acquire")
    fill(dialog, owner="alice", reason="new memory")
    confirm(dialog)
    for route in ("/hosts", "/hosts/n2"):
        navigate(page, route)
        expect(page.get_by_text("alice holds the maintenance lock for n3")).to_be_visible()
    press(page, "Drain")
    dialog = change(page, "host.drain")
    warnings = dialog.locator(".plan-warnings .notice")
    expect(warnings.first).to_be_in_viewport(ratio=1)
    expect(dialog.get_by_text("do not take the host of n2 down")).to_have_count(1)
    expect(dialog.get_by_role("cell", name="n1", exact=True).first).to_be_in_viewport(ratio=1)
    planned = warnings.count()
    confirm(dialog)
    try:
        toast = page.locator(".toast", has_text="Draining n2")
        link = toast.get_by_role("link").get_attribute("href") or ""
        expect(page.locator(".toast .message-line")).to_have_count(planned)
        client.wait_operation(link.rpartition("/")[2])
        expect(page.get_by_text("ask the owner of the maintenance lock")).to_be_visible()
        navigate(page, "/hosts")
        expect(row(page, "Hosts", "n2")).to_contain_text("GiB reserved for VMs that will return")
        expect(toast).to_have_count(0)
    finally:
        client.release_maintenance_lock("alice")
        navigate(page, "/hosts/n2")
        press(page, "Return VMs")
        confirm(change(page, "host.return"))
        link = page.locator(".toast a").last.get_attribute("href") or ""
        client.wait_operation(link.rpartition("/")[2])


@pytest.mark.long
def test_a_placement_error_has_a_line_per_host(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open(f"/create-vm?image={IMAGE}")
    cluster.client.cordon_node("n2")
    try:
        fill(page, **{"spec.name": "huge", "spec.memory_mib": "512"})
        lines = page.get_by_role("alert").locator(".message-line")
        expect(lines).to_have_text(["No node can take VM huge:", *[re.compile(r"^n\d: ")] * 3])
        assert not re.search(r"spec\.|on_node", " ".join(lines.all_inner_texts()))
    finally:
        cluster.client.uncordon_node("n2")

    page.evaluate(
        "import('./components/toast.js').then(({toast}) => toast({tone: 'warn', title: 'Stays'}))"
    )
    toast, form = (page.locator(name).bounding_box() for name in (".toast", ".vm-form-preview"))
    assert toast and form and toast["x"] + toast["width"] < form["x"]


def test_restricted_users_are_told_what_they_cannot_see_or_change(
    ui: Ui, cluster: WebCluster
) -> None:
    token = cluster.client.create_token("newcomer", Role.OPERATOR, tenants=["newcomer"])
    page = ui.visit().open_loaded("/hosts", token=token)
    expect(page.get_by_text("Not shown to tenants")).to_have_count(3)
    navigate(page, "/hosts/n2")
    expect(page.get_by_text("Not shown to tenants")).to_have_count(2)
    for route in ("/", "/images", "/create-vm"):
        navigate(page, route)
        expect(page.get_by_text("add an image to the tenant “shared”")).to_be_visible()

    page = ui.open("/edit-vm/web-1", user="viewer")
    expect(page.get_by_text("You may not change web-1")).to_be_visible()
    expect(page.locator("form")).to_have_count(0)
