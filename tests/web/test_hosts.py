"""Maintenance and failures of hosts, on a cluster that these tests are free to break."""

from __future__ import annotations

import tarfile
from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from blixard.model.placement import PlacementSpec
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.waiting import wait_until
from tests.support.web import journey
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster, web_cluster
from tests.support.web.dialogs import change, choose, confirm, fill, press, row
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster() -> Iterator[WebCluster]:
    with web_cluster(filled=False) as started:
        (started.root / "disk.img").write_bytes(b"x" * 65536)
        started.client.upload_image(started.root / "disk.img", "tiny", "1")
        yield started


def start_vm(cluster: WebCluster, name: str, node: str, copies: int = 0) -> None:
    protect = Protect(copies=copies, every_seconds=900) if copies else Protect()
    spec = VmSpec(name=name, image="tiny:1", memory_mib=64, protect=protect)
    cluster.client.create_vm(spec, power=Power.RUNNING, on_node=node)
    cluster.client.wait_vm(name, [WaitCondition.RUNNING])


@pytest.mark.long
def test_only_administrators_download_the_support_archive(ui: Ui) -> None:
    page = ui.open("/hosts", user="operator")
    expect(page.get_by_role("button", name="Rebalance")).to_be_visible()
    expect(page.get_by_role("button", name="Support archive")).to_have_count(0)

    page = ui.open("/hosts")
    with page.expect_download(timeout=120_000) as download:
        press(page, "Support archive")
    directory = download.value.suggested_filename.removesuffix(".tar.gz")
    with tarfile.open(download.value.path()) as archive:
        assert f"{directory}/nodes/n3/doctor.txt" in archive.getnames()
    expect(page.get_by_text("Support archive downloaded")).to_be_visible()


@pytest.mark.long
def test_an_administrator_enables_load_balancing(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/hosts")
    press(page, "Configure")
    dialog = change(page, "host.balancing")
    dialog.get_by_label("Mode").select_option("recommend")
    dialog.get_by_label("Threshold in percent").fill("70")
    expect(dialog.locator("[data-equivalent=ansible]")).to_contain_text("balance_threshold: 70")
    assert_accessible(page)
    confirm(dialog)
    expect(page.get_by_text("no node has 15 minutes of usage yet")).to_be_visible()
    rules = cluster.client.placement_rules().rules
    assert (rules.balance_mode, rules.balance_threshold_percent) == ("recommend", 70)


def test_drain_shows_its_plan_first_and_the_vms_return(ui: Ui, cluster: WebCluster) -> None:
    start_vm(cluster, "movable", "n2")
    start_vm(cluster, "stuck", "n2")
    nowhere = PlacementSpec(node_labels={"rack": "none"})
    cluster.client.update_vm(VmSpec(name="stuck", placement=nowhere))
    page = ui.open("/hosts/n2", user="operator")

    press(page, "Drain")
    dialog = change(page, "host.drain")
    expect(dialog.get_by_role("alert").first).to_contain_text("stuck")
    expect(dialog.locator("[data-confirm]")).to_be_disabled()
    dialog.get_by_label("If a VM cannot migrate").select_option("shut_down")
    expect(row(page, "Planned steps", "movable")).to_contain_text("Live migration")
    expect(row(page, "Planned steps", "stuck")).to_contain_text("Shut down")
    assert_accessible(page)
    assert cluster.client.vm("movable").node == "n2"
    confirm(dialog)
    expect(page.get_by_text("n2 is drained")).to_be_visible()
    assert cluster.client.vm("movable").node != "n2"

    press(page, "Return VMs")
    confirm(change(page, "host.return"))
    navigate(page, "/hosts/n2/vms")
    for name in ("movable", "stuck"):
        expect(row(page, "VMs on n2", name)).to_contain_text("Running")


def test_host_is_cordoned_and_uncordoned_with_the_keyboard(ui: Ui, cluster: WebCluster) -> None:
    start_vm(cluster, "resident", "n1")
    page = ui.open("/hosts", user="operator")
    menu = page.get_by_role("button", name="Actions for n1")
    menu.focus()
    for key in ("Enter", "ArrowDown", "Enter"):
        page.keyboard.press(key)
    expect(change(page, "host.cordon").get_by_label("Reason")).to_be_focused()
    page.keyboard.type("fan is loud\n")
    expect(row(page, "Hosts", "n1")).to_contain_text("Cordoned")
    expect(menu).to_be_focused()

    cluster.client.cordon_node("n1", admitted_vms=["test2", "test1"])
    navigate(page, "/hosts/n1")
    expect(page.get_by_text("VMs that the cordon admits: test1, test2")).to_be_visible()
    navigate(page, "/hosts")

    choose(page, "Actions for n1", "Uncordon")
    confirm(change(page, "host.uncordon"))
    expect(row(page, "Hosts", "n1")).to_contain_text("Active")


def test_high_availability_is_disarmed_and_armed(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/ha?without=n2")
    expect(page.get_by_role("table", name="Failover plan").locator("tbody tr")).to_have_count(1)
    press(page, "Disarm")
    confirm(change(page, "ha.disarm"))
    assert not cluster.client.ha_status().armed
    page.get_by_role("button", name="Arm", exact=True).click()
    confirm(change(page, "ha.arm"))
    assert cluster.client.ha_status().armed


def test_vms_of_the_lost_serving_node_are_failed_over_from_another_node(
    ui: Ui, cluster: WebCluster
) -> None:
    start_vm(cluster, "replicated", "n3", copies=1)
    start_vm(cluster, "plain", "n3")
    wait_until(lambda: cluster.client.vm("replicated").status.protection.taken_at_ms)
    lost = ui.open("/hosts", node="n3")
    page = ui.open("/hosts/n3", node="n1")
    for visit in ui.visits:
        journey.allow_lost_connection(visit)

    cluster.kill("n3")
    banner = lost.get_by_role("status").filter(has_text="The connection to n3 is lost")
    expect(banner.get_by_role("link")).to_have_text(["n1", "n2"])

    press(page, "Fail over VMs")
    dialog = change(page, "host.failover")
    expect(row(page, "Selected VMs", "replicated")).to_contain_text("Starts on")
    expect(row(page, "Selected VMs", "plain")).to_contain_text("Skipped")
    expect(dialog.locator("[data-confirm]")).to_be_disabled()
    fill(dialog, confirmation="n3")
    dialog.locator("[data-confirm]").click()
    expect(row(page, "Selected VMs", "replicated")).to_contain_text("Failed over")
    assert cluster.client.vm("replicated").node != "n3"

    cluster.start("n3")
    expect(banner).to_have_count(0)
    expect(row(lost, "Old disks", "replicated")).to_contain_text("Kept")
    left = cluster.client.vm("replicated").node
    press(lost, "Return replicated to its old disk")
    expect(change(lost, "old-disk.return")).to_contain_text("The guest boots on n3")
    expect(lost.locator("[data-equivalent=ansible]")).to_contain_text("Return to the old disk of")
    confirm(change(lost, "old-disk.return"))
    wait_until(lambda: [disk.node for disk in cluster.client.old_disks()] == [left])
    expect(row(lost, "Old disks", "replicated")).to_have_count(1)
    press(lost, "Delete the old disk of replicated")
    change(lost, "old-disk.delete").locator("[name=confirmation]").fill("replicated")
    confirm(change(lost, "old-disk.delete"))
    expect(lost.get_by_role("table", name="Old disks")).to_have_count(0)


def test_host_lists_the_space_of_its_disks(ui: Ui, cluster: WebCluster) -> None:
    start_vm(cluster, "measured", "n2")
    page = ui.open("/hosts/n2/disks", user="operator")
    disk = row(page, "Disk space", "measured")
    expect(disk).to_contain_text("Root disk")
    expect(disk).not_to_contain_text("Unknown")
    assert_accessible(page)
