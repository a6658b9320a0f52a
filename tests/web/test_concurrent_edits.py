"""A form does not undo the change that somebody else has made since the form was opened."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from blixard.model.governing import Amounts
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.vm import DiskSpec, VmSpec, WaitCondition
from tests.support.web.accessibility import assert_accessible
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, choose, confirm, fill, press
from tests.support.web.sample_data import IMAGE
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow


def group(*ports: str) -> SecurityGroupSpec:
    rules = tuple(SecurityRule(protocol="tcp", ports=port) for port in ports)
    return SecurityGroupSpec(name="edited", ingress=rules)


def test_a_closed_port_is_not_reopened(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    client.set_security_group(group("22", "80"))
    try:
        page = ui.open("/security-groups")
        choose(page, "Actions for edited", "Edit")
        dialog = change(page, "security-group.set")
        press(page, "Add ingress rule")
        fill(dialog, **{"spec.ingress[2].ports": "443"})
        expect(dialog.get_by_role("group", name="Plan")).to_contain_text("443")
        client.set_security_group(group("80"))
        dialog.locator("[data-confirm]").click()
        expect(dialog.get_by_role("group", name="Conflict")).to_contain_text("22")
        expect(dialog.get_by_text("Changed by somebody else")).to_be_in_viewport(ratio=1)
        assert client.security_group("edited").spec == group("80")
        assert_accessible(page)
        press(page, "Plan with my input")
        press(page, "Remove ingress rule 1")
        confirm(dialog)
        assert client.security_group("edited").spec == group("80", "443")
    finally:
        client.delete_security_group("edited")


@pytest.mark.long
def test_an_attached_volume_is_not_detached(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    client.create_vm(VmSpec(name="edited", image=IMAGE, memory_mib=64))
    page = ui.open("/edit-vm/edited")
    client.update_vm(VmSpec(name="edited", disks=(DiskSpec(volume="theirs", size_mib=1),)))
    try:
        # This edit makes the form learn the new revision, which must not hide the later conflict.
        fill(page, **{"spec.description": "mine"})
        expect(page.locator("[data-confirm]")).to_be_enabled()
        press(page, "Add volume")
        fill(page, **{"spec.disks[0].volume": "mine", "spec.disks[0].size_mib": "1M"})
        expect(page.get_by_role("group", name="Conflict")).to_contain_text("theirs")
        expect(page.get_by_text("Changed by somebody else")).to_be_in_viewport(ratio=1)
        expect(page.locator("[data-confirm]")).to_be_disabled()
        press(page, "Remove volume 1")
        page.locator("[data-confirm]").click()
        expect(page).to_have_url(re.compile("#/vms/edited$"))
        spec = client.vm("edited").spec
        assert (spec.description, [disk.volume for disk in spec.disks]) == ("mine", ["theirs"])
    finally:
        client.delete_vm("edited", force=True)
        client.wait_vm("edited", [WaitCondition.ABSENT])
        client.delete_volume("theirs")


@pytest.mark.long
def test_a_lowered_quota_is_not_raised_again(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    client.set_quota("edited", Amounts(vms=9))
    try:
        page = ui.open("/access/quotas")
        choose(page, "Actions for edited", "Set limits")
        dialog = change(page, "quota.set")
        fill(dialog, **{"limits.vms": "8"})
        client.set_quota("edited", Amounts(vms=2))
        dialog.locator("[data-confirm]").click()
        expect(dialog.get_by_role("group", name="Conflict")).to_contain_text("vms")
        assert client.quota("edited").limits == Amounts(vms=2)
    finally:
        client.remove_quota("edited")
