"""The VM form's defaults, pickers and first-boot fields, and the VM that results from them."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest
import yaml
from playwright.sync_api import ViewportSize, expect

from blixard.cli.vm.cloud_init import build_user_data
from blixard.model.ha import HaMode
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, confirm, fill, press
from tests.support.web.sample_data import IMAGE
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow

NOTES = "שרת nginx ראשי\n" + "long text " * 96 + "end"


@pytest.fixture
def name(cluster: WebCluster) -> Iterator[str]:
    """The name for a VM that the test creates."""
    yield "formed"
    cluster.client.delete_vm("formed", force=True)
    cluster.client.wait_vm("formed", [WaitCondition.ABSENT])


def test_the_form_creates_a_vm_with_an_account_and_notes(
    ui: Ui, cluster: WebCluster, name: str
) -> None:
    page = ui.open(f"/create-vm?image={IMAGE}")
    sections = page.locator("fieldset h2").all_inner_texts()
    assert sections[2:4] == ["Network", "First boot (cloud-init)"]
    for label in ("Memory", "Root disk"):
        field = page.get_by_label(label, exact=True)
        expect(field).to_have_attribute("placeholder", re.compile(r"\d.[MG]iB"))
    fill(page, **{"spec.name": name, "spec.description": NOTES})
    fill(page, user="Anna Smith", password="correct horse")
    expect(page.locator("[name=user]")).to_have_accessible_description(re.compile("not a valid"))
    expect(page.locator("[data-confirm]")).to_be_disabled()
    fill(page, tenant="acme")
    expect(page.get_by_text("The tenant acme has no security groups")).to_be_visible()
    fill(page, tenant="", user="anna", **{"spec.max_memory_mib": "2"})
    page.get_by_label("Network", exact=True).select_option("nat")
    page.get_by_label("database").check()
    expect(page.locator("[data-equivalent=cli]")).to_contain_text("--password=-")
    expect(page.locator("[data-equivalent=ansible]")).to_contain_text("{{ vm_password }}")
    page.locator("[data-confirm]").click()
    expect(page.locator("h1")).to_have_text(name)
    assert ui.visits[0].questions == []

    spec = cluster.client.vm(name).spec
    assert (spec.description, spec.max_memory_mib) == (NOTES, 2048)
    assert spec.security_groups == ("database",)
    by_command = build_user_data(name, None, None, "correct horse", None, "anna") or ""
    assert yaml.safe_load(by_command)["user"] == {"name": "anna"}
    same = VmSpec(name=name, user_data=by_command)
    assert not cluster.client.apply_vm(same, dry_run=True).changed

    page.set_viewport_size(ViewportSize(width=640, height=400))
    notes = page.locator(".user-text")
    expect(notes).to_have_css("direction", "rtl")
    expect(page.get_by_role("link", name="Snapshots")).to_be_in_viewport()
    shortened = notes.evaluate("(text) => text.clientHeight")
    press(page, "Show more")
    assert notes.evaluate("(text) => text.clientHeight") > 3 * shortened


def test_a_vm_on_a_shared_pool_becomes_highly_available_and_names_who_stopped_it(
    ui: Ui, cluster: WebCluster, name: str
) -> None:
    client = cluster.client
    client.create_vm(VmSpec(name=name, image=IMAGE, memory_mib=64, pool="nas"), power=Power.RUNNING)
    client.wait_vm(name, [WaitCondition.RUNNING])
    page = ui.open(f"/vms/{name}/replication", user="operator")
    press(page, "Turn on")
    confirm(change(page, "vm.ha"))
    spec = client.vm(name).spec
    assert (spec.ha, spec.protect.copies) == (HaMode.RESTART, 0)

    navigate(page, f"/vms/{name}")
    press(page, "Stop")
    confirm(change(page, "vm.stop"))
    expect(page.get_by_text(re.compile("Stopped by .*operator.* on "))).to_be_visible()
