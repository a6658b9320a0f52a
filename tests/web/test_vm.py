"""The page of one VM, and the form that creates and edits a VM."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from blixard.model.errors import BlixardError
from blixard.model.forward import Forward
from blixard.model.hardware import GuestClock
from blixard.model.placement import PlacementSpec
from blixard.model.vm import DiskSpec, NicSpec, Power, VmSpec, WaitCondition
from tests.support.waiting import wait_until
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, choose, confirm, fill, press, row
from tests.support.web.sample_data import IMAGE, MARKUP
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow

NAME = "own-vm"
SPEC = VmSpec(name=NAME, image=IMAGE, memory_mib=64)


@pytest.fixture(autouse=True)
def without_leftovers(cluster: WebCluster) -> Iterator[None]:
    yield
    with suppress(BlixardError):
        cluster.client.delete_vm(NAME, force=True)
        cluster.client.wait_vm(NAME, [WaitCondition.ABSENT])


def test_page_explains_a_stopped_vm_and_keeps_markup_as_text(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/vms/sandbox", user="viewer")
    expect(page.get_by_text(MARKUP)).to_be_visible()
    expect(page.get_by_text("The VM was stopped on request")).to_be_visible()
    expect(page.get_by_role("button", name="Start")).to_have_count(0)
    cluster.client.cordon_node("n1", reason="new kernel")
    try:
        expect(
            page.get_by_text(re.compile(r"The host n1 is cordoned \(new kernel\)"))
        ).to_be_visible()
    finally:
        cluster.client.uncordon_node("n1")
    assert page.evaluate("window.injected") is None

    navigate(page, "/vms/web-1")
    chart = page.get_by_role("img", name=re.compile(r"CPU chart\. Used: latest [0-9.]+%"))
    expect(chart.locator("canvas")).to_be_visible()
    navigate(page, "/vms/nowhere")
    expect(page.get_by_text("There is no VM named nowhere")).to_be_visible()


def test_form_shows_verdicts_and_errors_before_it_creates(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open(f"/create-vm?image={IMAGE}", user="operator")
    submit, name = page.locator("[data-confirm]"), page.get_by_label("Name", exact=True)
    name.fill("web-1")
    expect(page.get_by_text("VM web-1 already exists").first).to_be_visible()
    expect(submit).to_be_disabled()
    fill(page, **{"spec.name": NAME, "spec.memory_mib": "0.001"})
    expect(page.get_by_label("Memory", exact=True)).to_have_attribute("aria-invalid", "true")
    fill(page, **{"spec.memory_mib": "0.0625", "spec.placement.apart": "own"})
    plan = page.get_by_role("group", name="Plan")
    for node in ("n1", "n2", "n3"):
        expect(plan).to_contain_text(node)
    expect(submit).to_be_enabled()
    assert_accessible(page)
    name.press("Enter")
    expect(page.get_by_role("heading", name=NAME, level=1)).to_be_visible()
    assert cluster.client.vm(NAME).spec.memory_mib == 64

    choose(page, "More actions", "Delete")
    dialog = change(page, "vm.delete")
    fill(dialog, confirmation=NAME)
    confirm(dialog)
    expect(page).to_have_url(re.compile("#/vms$"))


def test_running_vm_is_rebuilt_and_returns_from_its_recovery_points(
    ui: Ui, cluster: WebCluster, tmp_path: Path
) -> None:
    client = cluster.client
    (tmp_path / "image").write_bytes(b"rebuilt".ljust(4096, b"\0"))
    client.upload_image(tmp_path / "image", "rebuilt", "1")
    client.create_vm(SPEC, power=Power.RUNNING)
    client.wait_vm(NAME, [WaitCondition.RUNNING])
    page = ui.open(f"/vms/{NAME}")
    choose(page, "More actions", "Rebuild")
    dialog = change(page, "vm.rebuild")
    dialog.get_by_label("New image").select_option("rebuilt:1")
    fill(dialog, confirmation=NAME)
    confirm(dialog)
    assert client.wait_vm(NAME, [WaitCondition.RUNNING]).vm.image == "rebuilt:1"

    (disk,) = wait_until(
        lambda: [d for d in client.old_disks() if d.name == NAME and d.paths], "the old disk exists"
    )
    navigate(page, f"/vms/{NAME}/recovery")
    choose(page, f"Actions for the old disk {disk.id}", "Return to this disk")
    confirm(change(page, "old-disk.return"))
    wait_until(lambda: client.vm(NAME).image == IMAGE, "the VM has returned")
    client.wait_vm(NAME, [WaitCondition.RUNNING])
    for disk in client.old_disks():
        if disk.name == NAME:
            client.delete_old_disk(disk.id)


def test_return_to_an_old_disk_of_a_former_tenant_needs_the_choice(
    ui: Ui, cluster: WebCluster, tmp_path: Path
) -> None:
    client = cluster.client
    client.create_vm(SPEC, power=Power.STOPPED)
    client.wait_vm(NAME, [WaitCondition.STOPPED])
    (tmp_path / "image").write_bytes(b"transferred".ljust(4096, b"\0"))
    client.upload_image(tmp_path / "image", "transferred", "1")
    client.rebuild_vm(NAME, "transferred:1")
    (disk,) = wait_until(
        lambda: [d for d in client.old_disks() if d.name == NAME and d.paths], "the old disk exists"
    )
    client.wait_vm(NAME, [WaitCondition.STOPPED])
    client.update_vm(VmSpec(name=NAME), new_tenant="blue")
    page = ui.open(f"/vms/{NAME}/recovery")
    choose(page, f"Actions for the old disk {disk.id}", "Return to this disk")
    dialog = change(page, "old-disk.return")
    # The dry run's refusal replaces the field's hint, so only the refusal is a stable state.
    expect(dialog.locator(".field-error")).to_contain_text(f"{disk.id} belongs to default")
    expect(dialog.locator("[data-confirm]")).to_be_disabled()
    dialog.get_by_label("Give this data to tenant blue").check()
    confirm(dialog)
    wait_until(lambda: disk.id not in {d.id for d in client.old_disks()}, "the VM has returned")
    for disk in client.old_disks():
        if disk.name == NAME:
            client.delete_old_disk(disk.id)


@pytest.mark.long
def test_edit_changes_the_io_limits_and_the_page_shows_them(ui: Ui, cluster: WebCluster) -> None:
    cluster.client.create_vm(replace(SPEC, nics=(NicSpec(network="nat"),), disk_limit_iops=9))
    page = ui.open(f"/edit-vm/{NAME}")
    limits = {"disk_limit_mib_per_second": 200, "network_limit_mbit_per_second": 100}
    fill(page, **{f"spec.{name}": str(limit) for name, limit in limits.items()})
    fill(page, **{"spec.disk_limit_iops": ""})
    page.locator("[data-confirm]").click()
    expect(page.get_by_text("Disks: 200 MiB/s")).to_be_visible()
    expect(page.get_by_text("Each interface: 100 Mbit/s")).to_be_visible()
    assert cluster.client.vm(NAME).spec.disk_limit_iops == 0


@pytest.mark.long
def test_edit_changes_the_options_of_a_volume(ui: Ui, cluster: WebCluster) -> None:
    disk = DiskSpec(volume="with-options", size_mib=1)
    cluster.client.create_vm(replace(SPEC, disks=(disk,)))
    page = ui.open(f"/edit-vm/{NAME}")
    fill(page, **{"spec.disks[0].limit_iops": "70"})
    page.get_by_label("Include in backups").uncheck()
    page.locator("[data-confirm]").click()
    expect(page.get_by_text("not backed up, at most 70 IOPS")).to_be_visible()
    assert cluster.client.vm(NAME).spec.disks == (replace(disk, backup=False, limit_iops=70),)
    cluster.client.delete_vm(NAME, force=True)
    cluster.client.wait_vm(NAME, [WaitCondition.ABSENT])
    cluster.client.delete_volume(disk.volume)


def test_edit_keeps_hidden_and_concurrently_changed_fields(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    spec = replace(
        SPEC,
        user_data="#cloud-config\n",
        clock=GuestClock.LOCAL,
        autostart_order=7,
        placement=PlacementSpec(prefer_apart=("hidden",), node_labels={"rack": "a"}),
        nics=(NicSpec(network="nat", forwards=(Forward(host_port=42280, guest_port=80),)),),
    )
    client.create_vm(spec, power=Power.RUNNING)
    client.wait_vm(NAME, [WaitCondition.RUNNING])
    page = ui.open(f"/edit-vm/{NAME}")
    before = client.update_vm(VmSpec(name=NAME, description="changed by somebody else"))
    fill(page, **{"spec.vcpus": "2", "spec.placement.apart": "own"})
    press(page, "Add interface")
    expect(page.get_by_text("takes effect after the VM is restarted")).to_be_visible()
    page.locator("[data-confirm]").click()
    expect(page.get_by_text("The guest has 1 vCPU, and will have 2.")).to_be_visible()

    after = client.vm(NAME)
    assert before.spec.placement is not None
    placement = replace(before.spec.placement, apart=("own",))
    nics = (*before.spec.nics, after.spec.nics[1])
    assert after.spec == replace(before.spec, vcpus=2, placement=placement, nics=nics)
    assert after.user_data_sha256 == before.user_data_sha256

    press(page, "Restart")
    confirm(change(page, "vm.restart"))
    expect(page.get_by_text("Some changes need a restart")).to_have_count(0)
    page.get_by_role("link", name="History").click()
    expect(row(page, "Changes", "web UI").first).to_contain_text("Restart VM")
