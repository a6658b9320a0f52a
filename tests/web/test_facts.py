"""The screens show the facts that a decision needs, and advise only what can work."""

from __future__ import annotations

import re
import subprocess
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Locator, Page, expect

from blixard.hypervisor.fake.volumes import create_volume
from blixard.hypervisor.host.layout import Layout
from blixard.model.governing import Amounts, BackupAmounts, ExtraAmounts
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.vm import Firmware, NicSpec, Power, VmSpec, WaitCondition
from tests.support.remedies import FAST_FAILURE_DETECTION
from tests.support.ssh.public_keys import public_key
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster, web_cluster
from tests.support.web.dialogs import change, choose, confirm, fill, press, row
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow

IMAGE = "tiny:1"


@pytest.fixture(scope="module")
def cluster() -> Iterator[WebCluster]:
    with web_cluster(filled=False, prelude=FAST_FAILURE_DETECTION) as started:
        (started.root / "disk.img").write_bytes(b"x" * 65536)
        started.client.upload_image(started.root / "disk.img", "tiny", "1", tenant="shared")
        yield started


def create_vm(
    cluster: WebCluster, name: str, node: str = "n1", *, running: bool = False, **fields: Any
) -> None:
    spec = VmSpec(name=name, image=IMAGE, memory_mib=64, **fields)
    cluster.client.create_vm(spec, power=Power.RUNNING if running else Power.STOPPED, on_node=node)
    cluster.client.wait_vm(name, [WaitCondition.RUNNING if running else WaitCondition.DEFINED])


def listed_vms(page: Page) -> Locator:
    return page.locator("tr[data-vm]")


def fact(page: Page, label: str) -> Locator:
    return page.locator(f'dt:text-is("{label}") + dd')


def test_a_vm_shows_its_ssh_keys_but_no_other_user_data(ui: Ui, cluster: WebCluster) -> None:
    anna, robot = public_key(1, "anna@my laptop"), public_key(2, "")
    user_data = (
        f"#cloud-config\npassword: hidden\nssh_authorized_keys: [{anna}, ssh-rsa AAAAB]\n"
        f"users: [default, {{name: ci, ssh_authorized_keys: ['command=\"hidden\" {robot}']}}]\n"
    )
    create_vm(cluster, "keyed", user_data=user_data)
    create_vm(cluster, "bare")
    keygen = ["ssh-keygen", "-l", "-f", "-"]
    listing = subprocess.check_output(keygen, input=f"{anna}\n{robot}\n", text=True)
    first, second = re.findall(r"SHA256:\S+", listing)

    page = ui.open("/vms/keyed", user="viewer")
    keys = fact(page, "SSH keys in the user-data").get_by_role("listitem")
    expect(keys).to_have_text([f"{first} anna@my laptop", f"{second} (user ci)"])
    expect(fact(page, "User-data")).to_have_text("Stored encrypted")
    navigate(page, "/vms/bare")
    expect(fact(page, "User-data")).to_have_text("None")


def test_a_vm_names_the_changes_that_wait_for_a_restart(ui: Ui, cluster: WebCluster) -> None:
    create_vm(cluster, "pending", running=True)
    cluster.client.update_vm(VmSpec(name="pending", firmware=Firmware.UEFI))
    notice = ui.open("/vms/pending").locator(".notice", has_text="Some changes need a restart")
    expect(notice).to_contain_text("change of firmware")


def test_resources_lead_to_their_vms(ui: Ui, cluster: WebCluster) -> None:
    client, iso = cluster.client, cluster.root / "setup.iso"
    iso.write_bytes((bytes(16 * 2048 + 1) + b"CD001").ljust(65536, b"\0"))
    client.upload_image(iso, "setup", "1")
    client.set_security_group(SecurityGroupSpec(name="blue"))
    create_vm(cluster, "outsider")
    for name in ("blue-1", "blue-2"):
        nics = (NicSpec(network="nat"),)
        create_vm(cluster, name, nics=nics, security_groups=("blue",), cdrom="setup:1")

    page = ui.open("/security-groups")
    choose(page, "Actions for blue", "Delete")
    expect(change(page, "security-group.delete")).to_contain_text("by VMs blue-1, blue-2:")
    press(page, "Cancel")
    for route in ("/security-groups", "/images", "/images/setup/1"):
        navigate(page, route)
        page.get_by_role("link", name="2 VMs", exact=True).click()
        expect(listed_vms(page)).to_contain_text(["blue-1", "blue-2"])
        expect(listed_vms(page)).to_have_count(2)


def test_a_large_schedule_lists_all_its_vms(ui: Ui, cluster: WebCluster) -> None:
    names = tuple(f"planned-{number}" for number in range(22))
    for name in names:
        cluster.client.create_vm(VmSpec(name=name, image=IMAGE, memory_mib=64), on_node="n1")
    cluster.client.set_backup_schedule(
        BackupScheduleSpec(name="large", vms=names, at=("02:30",), paused=True)
    )
    page = ui.open("/vms/planned-0/backups")
    page.get_by_role("link", name="All schedules").click()
    expect(row(page, "VMs of large", "planned-")).to_have_count(20)
    press(page, "Show more of the 22 VMs")
    expect(row(page, "VMs of large", "planned-")).to_have_count(22)


def test_the_catalogue_dates_a_backup_that_no_poll_has_seen(ui: Ui, cluster: WebCluster) -> None:
    create_vm(cluster, "saved")
    page = ui.open("/vms")
    page.route("**/ListBackupJobs", lambda route: route.fulfill(json={"jobs": []}))
    navigate(page, "/backups")
    cluster.client.backup_vm("saved")
    expect(row(page, "Backups", "saved")).to_contain_text(re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d"))

    navigate(page, "/operations")
    page.get_by_label("State").select_option("Completed")
    expect(row(page, "Operations", "Back up saved")).to_be_visible()
    page.get_by_label("State").select_option("Cancelled")
    expect(page.get_by_text("No operations match")).to_be_visible()


def test_all_limits_are_shown_and_a_refusal_spares_the_name(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    client.set_quota(
        "acme",
        Amounts(vms=1),
        backup_limits=BackupAmounts(backups=3, backup_mib=2048),
        extra_limits=ExtraAmounts(devices=2, image_mib=1024),
    )
    client.create_vm(VmSpec(name="only", image=IMAGE, memory_mib=64), tenant="acme")
    page = ui.open("/access/quotas")
    limits = row(page, "Tenant quotas", "acme")
    for text in (
        "Backups per store: 0 of 3",
        "Backup size per store: 0 B of 2 GiB",
        "Host devices: 0 of 2",
        "Image files: 0 B of 1 GiB",
    ):
        expect(limits).to_contain_text(text)

    page = ui.open(f"/create-vm?image={IMAGE}", user="tenant")
    ui.allow("status of 507")
    fill(page, **{"spec.name": "second"})
    expect(page.locator(".notice.tone-danger")).to_contain_text("Quota vms of tenant acme is 1")
    expect(page.locator("[aria-invalid]")).to_have_count(0)


def test_a_label_with_a_space_is_found(ui: Ui, cluster: WebCluster) -> None:
    create_vm(cluster, "of-smith", labels={"owner": "Anna Smith"})
    create_vm(cluster, "of-anna", labels={"owner": "Anna"})
    page = ui.open("/vms")
    for search, name in (
        ("label:owner=Anna Smith", "of-smith"),
        ("label:owner=Anna", "of-anna"),
        ('label:owner="Anna Smith"', "of-smith"),
        ("label:owner=Anna host:n1", "of-anna"),
        ("'label:owner=Anna Smith' host:n1", "of-smith"),
    ):
        page.get_by_label("Filter VMs").fill(search)
        expect(listed_vms(page)).to_have_text([re.compile(name)])


def test_the_group_of_a_rule_is_cleared(ui: Ui, cluster: WebCluster) -> None:
    rule = SecurityRule(protocol="tcp", ports="22", group="peers")
    cluster.client.set_security_group(SecurityGroupSpec(name="peers", ingress=(rule,)))
    page = ui.open("/security-groups")
    choose(page, "Actions for peers", "Edit")
    page.get_by_label("VMs in group").fill("")
    confirm(change(page, "security-group.set"))
    assert not cluster.client.security_group("peers").spec.ingress[0].group


def test_the_buttons_of_unused_data_are_apart(ui: Ui, cluster: WebCluster) -> None:
    create_volume(Layout(cluster.data_dir("n1")).volume(str(uuid.uuid4())), 8 << 20)
    page = ui.open("/hosts/n1")
    choose(page, "Actions", "Unused data")
    buttons = row(page, "Unused data", "Adopt").get_by_role("button")
    adopt, delete = buttons.first.bounding_box(), buttons.last.bounding_box()
    assert adopt and delete
    assert adopt["x"] + adopt["width"] < delete["x"]


def test_a_refused_drain_has_a_line_per_vm_and_host(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    for name in ("stuck-1", "stuck-2"):
        create_vm(cluster, name, "n2", running=True)
    client.cordon_node("n1")
    client.cordon_node("n3")
    try:
        page = ui.open("/hosts/n2")
        press(page, "Drain")
        lines = change(page, "host.drain").locator(".field-error .message-line")
        per_vm = [r"^no other node can take VM stuck-\d:", r"^n\d: node", r"^n\d: node"]
        expect(lines).to_have_text([*map(re.compile, ["^Node n2 cannot be", *per_vm, *per_vm])])
    finally:
        client.uncordon_node("n1")
        client.uncordon_node("n3")


def test_only_a_vm_with_a_backup_is_offered_a_restore(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    for name in ("backed", "unbacked"):
        create_vm(cluster, name, "n3")
    client.backup_vm("backed")
    for name in ("backed", "unbacked"):
        Layout(cluster.data_dir("n3")).vm(client.vm(name).uuid).disk.unlink()
        client.start_vm(name)
    page = ui.open("/vms/backed")
    expect(page.get_by_role("link", name="Restore a backup")).to_be_visible()
    navigate(page, "/vms/unbacked")
    expect(page.get_by_text("A disk is lost")).to_be_visible()
    expect(page.get_by_role("link", name="Restore a backup")).to_have_count(0)
    navigate(page, "/")
    expect(page.get_by_text("blixard vm backup restore unbacked").first).to_be_visible()
    expect(page.get_by_role("button", name=re.compile("^Restore.*VM backed"))).not_to_have_count(0)
    expect(page.get_by_role("button", name=re.compile("^Restore.*VM unbacked"))).to_have_count(0)
    for name in ("backed", "unbacked"):
        client.delete_vm(name, force=True)
        client.wait_vm(name, [WaitCondition.ABSENT])


def test_a_host_that_is_off_for_maintenance_needs_no_repair(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    client.acquire_maintenance_lock("alice", nodes=["n3"])
    client.drain_node("n3")
    page = ui.open()
    cluster.shut_down("n3")
    try:
        expect(page.get_by_text("n3 is down for maintenance")).to_be_visible()
        expect(page.get_by_text("the power and the network")).to_have_count(0)
    finally:
        cluster.start("n3")
        client.release_maintenance_lock("alice")
        client.uncordon_node("n3")
