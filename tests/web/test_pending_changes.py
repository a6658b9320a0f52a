"""Saving a VM waits for its host, and the VM's page shows a change that the host has refused."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import fill, press
from tests.support.web.sample_data import IMAGE
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow


def test_a_failed_change_is_shown_and_can_be_repeated(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    volume = client.create_volume("misplaced", 1)
    spec = VmSpec(name="changed", image=IMAGE, memory_mib=64)
    client.create_vm(spec, power=Power.RUNNING, on_node=volume.node)
    try:
        client.wait_vm("changed", [WaitCondition.RUNNING])
        client.volume("misplaced", wait_seconds=60)
        (file,) = cluster.root.rglob(f"{volume.uuid}.qcow2")
        hidden = file.rename(cluster.root / "misplaced")
        page = ui.open("/edit-vm/changed")
        press(page, "Add volume")
        fill(page, **{"spec.disks[0].volume": "misplaced"})
        page.locator("[data-confirm]").click()
        expect(page.locator(".toast.tone-danger")).to_contain_text("volume misplaced")
        expect(page.get_by_text("A saved change was not applied")).to_be_visible()
        hidden.rename(file)
        page.locator(".toast button").click()
        page.get_by_role("link", name="Edit").last.click()
        page.locator("[data-confirm]").click()
        expect(page.locator(".toast.tone-ok")).to_contain_text("Saved changed")
        assert client.vm("changed").status.pending_changes == ()
    finally:
        client.delete_vm("changed", force=True)
        client.wait_vm("changed", [WaitCondition.ABSENT])
        client.delete_volume("misplaced")
