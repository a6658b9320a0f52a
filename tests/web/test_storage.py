"""The screens for images, volumes and backups."""

from __future__ import annotations

import hashlib
import random
import tarfile
from pathlib import Path

import pytest
from playwright.sync_api import expect

from blixard.model.schedule import Retention
from blixard.model.vm import VmSpec, WaitCondition
from tests.support.vm.file_systems import HOSTS, ext4
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, choose, confirm, fill, press, row
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow


def test_image_is_uploaded_pinned_and_deleted(ui: Ui, cluster: WebCluster, tmp_path: Path) -> None:
    content = random.randbytes(300_000)
    (tmp_path / "alpine.img").write_bytes(content)
    page = ui.open("/images", user="operator")

    press(page, "Upload image")
    dialog = change(page, "image.upload")
    dialog.get_by_label("File").set_input_files(tmp_path / "alpine.img")
    expect(dialog.get_by_label("Name")).to_have_value("alpine")
    fill(dialog, name="alpine", version="3.21")
    expect(dialog.locator("[data-equivalent=cli]")).to_contain_text("alpine.img")
    confirm(dialog)
    assert cluster.client.image("alpine").sha256 == hashlib.sha256(content).hexdigest()

    page.get_by_role("link", name="alpine:3.21").first.click()
    choose(page, "Actions", "Replicas and pins")
    page.get_by_label("All hosts").check()
    confirm(change(page, "image.placement"))
    expect(page.get_by_text("Stored", exact=True)).to_have_count(3)

    choose(page, "Actions", "Delete")
    confirm(change(page, "image.delete"))
    expect(row(page, "Images", "debian:13")).to_be_visible()
    assert cluster.client.images(name="alpine") == ()


@pytest.mark.long
def test_plan_refuses_to_delete_an_image_in_use(ui: Ui) -> None:
    page = ui.open("/images")
    choose(page, "Actions for debian:13", "Delete")
    dialog = change(page, "image.delete")
    expect(dialog.get_by_role("alert")).to_contain_text("This change would fail")
    expect(dialog.locator("[data-confirm]")).to_be_disabled()


def test_tenant_creates_grows_and_deletes_a_volume(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/volumes", user="tenant")
    expect(page.get_by_text("No volumes")).to_be_visible()

    press(page, "Create volume")
    dialog = change(page, "volume.create")
    fill(dialog, name="Not valid", size_mib="0.5")
    expect(dialog.get_by_label("Name")).to_have_attribute("aria-invalid", "true")
    fill(dialog, name="acme-data")
    confirm(dialog)
    expect(row(page, "Volumes", "acme-data")).to_contain_text("512 MiB")
    assert cluster.client.volume("acme-data").tenant == "acme"

    choose(page, "Actions for acme-data", "Grow")
    confirm(change(page, "volume.resize"))
    expect(row(page, "Volumes", "acme-data")).to_contain_text("1 GiB")

    choose(page, "Actions for acme-data", "Delete")
    dialog = change(page, "volume.delete")
    expect(dialog.locator("[data-confirm]")).to_be_disabled()
    fill(dialog, confirmation="acme-data")
    confirm(dialog)
    expect(page.get_by_text("No volumes")).to_be_visible()


def test_files_and_a_disk_are_restored_from_a_backup(
    ui: Ui, cluster: WebCluster, tmp_path: Path
) -> None:
    client = cluster.client
    client.upload_image(ext4(tmp_path), "with-files", "1")
    client.create_vm(VmSpec(name="with-files", image="with-files:1", memory_mib=64, disk_mib=8))
    client.wait_vm("with-files", [WaitCondition.DEFINED])
    menu = f"Actions for the backup {client.backup_vm('with-files', store='nas').id}"
    page = ui.open("/vms/with-files/backups", user="operator")

    choose(page, menu, "Browse files")
    with page.expect_download() as archive:
        page.get_by_role("button", name="Download etc").click()
    with tarfile.open(archive.value.path()) as members:
        assert (archive.value.suggested_filename, members.getnames()) == (
            "etc.tar",
            [".", "./hosts"],
        )
    page.get_by_role("button", name="etc", exact=True).click()
    with page.expect_download() as file:
        page.get_by_role("button", name="Download hosts").click()
    assert file.value.path().read_bytes() == HOSTS
    press(page, "Close dialog")

    choose(page, menu, "Copy a disk to a volume")
    confirm(change(page, "backup.restore-disk"))
    assert client.volume("with-files-restored").size_mib == 8
    client.delete_volume("with-files-restored")
    client.delete_vm("with-files", force=True)


def test_a_drill_runs_as_an_operation_and_its_result_shows_on_the_backup(
    ui: Ui, cluster: WebCluster, tmp_path: Path
) -> None:
    client = cluster.client
    (tmp_path / "image").write_bytes(b"drilled".ljust(4096, b"\0"))
    client.upload_image(tmp_path / "image", "drilled", "1")
    client.create_vm(VmSpec(name="drilled", image="drilled:1", memory_mib=64))
    client.wait_vm("drilled", [WaitCondition.DEFINED])
    menu = f"Actions for the backup {client.backup_vm('drilled', store='nas').id}"
    page = ui.open("/vms/drilled/backups", user="operator")

    choose(page, menu, "Run a restore drill")
    dialog = change(page, "backup.drill")
    fill(dialog, command="sh -c 'exit 3'")
    confirm(dialog)
    expect(page.get_by_role("table", name="Backups")).to_contain_text("exited with code 3")
    expect(page.get_by_role("table", name="Backups")).to_contain_text("Failed a drill")
    navigate(page, "/vms/drilled/recovery")
    expect(row(page, "Recovery points", "Current disks")).to_contain_text("Best")
    expect(row(page, "Recovery points", "in nas")).to_contain_text("Failed a drill")
    navigate(page, "/vms/drilled/backups")

    choose(page, menu, "Run a restore drill")
    dialog = change(page, "backup.drill")
    fill(dialog, console_text="no guest prints this")
    confirm(dialog)
    navigate(page, "/operations?q=drilled")
    expect(row(page, "Operations", "Back up drilled")).to_contain_text("Completed")
    page.get_by_role("main").get_by_role("button", name="Cancel: Drill a backup of drilled").click()
    confirm(change(page, "operation.cancel"))
    expect(row(page, "Operations", "Drill a backup of drilled").first).to_contain_text("Cancelled")
    client.delete_vm("drilled", force=True)


def test_schedule_is_created_and_stays_paused_when_edited(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/backups?q=db-1")
    expect(row(page, "Backups", "db-1").first).to_be_visible()
    expect(row(page, "Backups", "acme-app")).to_have_count(0)

    navigate(page, "/backups/schedules")
    press(page, "Create schedule")
    dialog = change(page, "schedule.create")
    dialog.get_by_label("By label").check()
    fill(dialog, **{"spec.name": "weekly", "spec.labels": "env=office", "spec.weekdays": "sun"})
    expect(dialog.get_by_role("group", name="Plan")).to_contain_text("desktop")
    confirm(dialog)

    choose(page, "Actions for weekly", "Pause")
    confirm(change(page, "schedule.pause"))
    expect(page.get_by_role("table", name="VMs of weekly")).to_contain_text("Paused")
    choose(page, "Actions for weekly", "Edit")
    dialog = change(page, "schedule.edit")
    dialog.get_by_label("By name").check()
    fill(dialog, **{"spec.vms": "web-1, web-2", "spec.keep.daily": "0"})
    confirm(dialog)
    spec = cluster.client.backup_schedule("weekly").spec
    assert (spec.vms, spec.labels, spec.weekdays) == (("web-1", "web-2"), {}, ("sun",))
    assert (spec.keep, spec.paused) == (Retention(weekly=4), True)

    choose(page, "Actions for weekly", "Delete")
    confirm(change(page, "schedule.delete"))
    assert "weekly" not in {schedule.spec.name for schedule in cluster.client.backup_schedules()}
