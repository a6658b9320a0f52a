"""Each plan names its consequences, and a disabled button says why it is disabled."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from blixard.cli.vm.cloud_init import build_user_data
from blixard.model.replicated.resource_usage import QEMU_MIB
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.syntax.sizes import format_mib
from blixard.model.vm import DiskSpec, NicSpec, Power, VmSpec, WaitCondition
from tests.support.waiting import wait_until
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import Visit, navigate
from tests.support.web.cluster import WebCluster, web_cluster
from tests.support.web.dialogs import change, choose, confirm, fill, press, row
from tests.support.web.sample_data import IMAGE
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g anna"
SPEC = VmSpec(name="planned", image=IMAGE, memory_mib=128)


@pytest.fixture
def name(cluster: WebCluster) -> Iterator[str]:
    """The name for a VM that the test creates."""
    yield SPEC.name
    cluster.client.delete_vm(SPEC.name, force=True)
    cluster.client.wait_vm(SPEC.name, [WaitCondition.ABSENT])


def test_the_loss_of_a_host_names_the_vms_without_high_availability(ui: Ui) -> None:
    page = ui.open("/ha?without=n2")
    loss = row(page, "Failover plan", "Down, without high availability")
    expect(loss).to_contain_text("VMs stay down")
    for vm in ("web-2", "desktop"):
        expect(loss.get_by_role("link", name=vm)).to_be_visible()
    expect(page.get_by_text("Survives")).to_have_count(0)


def test_another_volume_does_not_inherit_the_size_of_a_row(
    ui: Ui, cluster: WebCluster, name: str
) -> None:
    disks = (DiskSpec(volume="planned-data", size_mib=512),)
    cluster.client.create_vm(VmSpec(name=name, image=IMAGE, memory_mib=64, disks=disks))
    page = ui.open(f"/edit-vm/{name}")
    plan, size = page.get_by_role("group", name="Plan"), page.get_by_label("Size", exact=True)
    fill(page, **{"spec.disks[0].volume": "scratch"})
    expect(size).to_have_value("")
    expect(plan).to_contain_text("Update disks")
    expect(plan).not_to_contain_text("Grow")
    size.fill("256M")
    expect(plan).to_contain_text("Grow volume scratch from 128 MiB to 256 MiB (it cannot shrink)")
    size.clear()
    fill(page, **{"spec.disks[0].volume": "scrach"})
    expect(page.get_by_text("There is no volume scrach").first).to_be_visible()
    expect(page.get_by_role("button", name="Not possible: see why")).to_be_in_viewport()
    size.fill("256M")
    expect(plan).to_contain_text("Create volume scrach, empty, with 256 MiB")
    cluster.client.apply_vm(VmSpec(name=name), update_mask=("disks",))
    wait_until(lambda: not cluster.client.volume("planned-data").attached_to)
    cluster.client.delete_volume("planned-data")


def test_an_invalid_field_disables_the_button_and_is_named_beside_it(ui: Ui) -> None:
    page = ui.open("/edit-vm/web-1")
    save, task = page.locator("[data-confirm]"), page.locator("[data-equivalent=ansible]")
    expect(save).to_have_accessible_description(re.compile("nothing was edited"))
    fill(page, **{"spec.description": "edited", "spec.labels": "no value"})
    expect(page.get_by_text("Correct the field “Labels”")).to_be_in_viewport()
    expect(save).to_be_disabled()
    expect(task).to_have_count(0)
    assert_accessible(page)
    fill(page, **{"spec.labels": "a=b"})
    expect(save).to_be_enabled()
    expect(task).to_contain_text("edited")


def test_a_new_vm_keeps_its_key_on_the_other_tab_and_sees_the_failover_reserve(
    ui: Ui, cluster: WebCluster, name: str
) -> None:
    client = cluster.client
    page = ui.open(f"/create-vm?image={IMAGE}")
    fill(page, ssh_keys=KEY)
    page.locator(".segmented").get_by_text("User-data").click()
    expect(page.locator("[name='spec.user_data']")).to_have_value(re.compile(re.escape(KEY)))
    fill(page, **{"spec.name": name, "spec.memory_mib": "64M"})

    # db-1 runs on n1, and the host of its replica keeps its 2 GiB free.
    host = next(vm.target for vm in client.ha_status().vms if vm.name == "db-1")
    load = next(node.load for node in client.nodes().nodes if node.name == host)
    taken_mib = 2048 + QEMU_MIB + 4  # with the page tables
    verdict = page.get_by_role("listitem").filter(has_text=re.compile(f"{host} .*memory free"))
    free_mib = load.most_memory_mib - load.memory_mib - taken_mib
    expect(verdict).to_contain_text(f"{format_mib(free_mib)} of memory free")

    page.locator("[data-confirm]").click()
    expect(page.locator("h1")).to_have_text(name)
    same = VmSpec(name=name, user_data=build_user_data(name, None, [KEY], None, None, "") or "")
    assert not client.apply_vm(same, dry_run=True).changed


def test_a_revert_names_the_former_memory_and_address_and_the_start(
    ui: Ui, cluster: WebCluster, name: str
) -> None:
    client = cluster.client

    def nics(address: str) -> tuple[NicSpec, ...]:
        return (NicSpec(network="dmz", static_addresses=(f"{address}/24",)),)

    former = "192.0.2.21"
    client.create_vm(replace(SPEC, nics=nics(former)), power=Power.RUNNING)
    client.wait_vm(name, [WaitCondition.RUNNING])
    client.create_snapshot(name, "small")
    client.wait_snapshot(name, "small")
    client.stop_vm(name, force=True)
    client.wait_vm(name, [WaitCondition.STOPPED])
    client.apply_vm(VmSpec(name=name, memory_mib=256, nics=nics("192.0.2.22")))
    page = ui.open(f"/vms/{name}/snapshots")
    choose(page, "Actions for small", "Revert")
    dialog = change(page, "snapshot.revert")
    expect(dialog).to_contain_text(f"128 MiB of memory instead of 256 MiB, the address {former}")
    expect(dialog).to_contain_text("is stopped, and the revert starts it")
    dialog.get_by_label("State afterwards").select_option("stopped")
    expect(dialog.locator(".plan-warnings")).to_have_count(0)


def test_a_revert_names_only_the_settings_that_the_saved_guest_lacks(
    ui: Ui, cluster: WebCluster, name: str
) -> None:
    client = cluster.client
    client.create_vm(replace(SPEC, vcpus=1, nics=(NicSpec(),)), power=Power.RUNNING)
    client.wait_vm(name, [WaitCondition.RUNNING, WaitCondition.ADDRESS])
    assert client.apply_vm(VmSpec(name=name, vcpus=2)).reboot_required
    client.create_snapshot(name, "small")
    client.wait_snapshot(name, "small")
    client.stop_vm(name, force=True)
    client.wait_vm(name, [WaitCondition.STOPPED])
    page = ui.open(f"/vms/{name}/snapshots")
    choose(page, "Actions for small", "Revert")
    expect(change(page, "snapshot.revert")).to_contain_text("snapshot (1 instead of 2 vCPUs):")


def test_a_rebuild_names_its_first_boot_and_offers_no_iso_file(
    ui: Ui, cluster: WebCluster, name: str, tmp_path: Path
) -> None:
    client = cluster.client
    (tmp_path / "disc.iso").write_bytes((bytes(32768) + b"\1CD001\1").ljust(65536, b"\0"))
    assert client.upload_image(tmp_path / "disc.iso", "disc", "1").image.is_iso
    try:
        client.create_vm(VmSpec(name=name, image=IMAGE, disk_mib=8, user_data="#cloud-config\n"))
        client.wait_vm(name, [WaitCondition.STOPPED])
        page = ui.open(f"/vms/{name}")
        choose(page, "More actions", "Rebuild")
        dialog = change(page, "vm.rebuild")
        dialog.get_by_label("New image").select_option("debian:12")
        expect(dialog.get_by_role("option", name="disc:1")).to_have_count(0)
        expect(dialog).to_contain_text("new SSH host keys, and runs its user-data again")
        expect(dialog.get_by_text("The confirmation is missing")).to_be_in_viewport()
    finally:
        client.delete_image("disc", "1")


def test_a_restart_of_several_vms_says_which_are_started(ui: Ui) -> None:
    page = ui.open("/vms")
    for vm in ("sandbox", "web-1"):
        page.get_by_label(f"Select {vm}", exact=True).check()
    page.get_by_role("button", name="Restart", exact=True).click()
    plans = (row(page, "Selected VMs", vm).locator(".outcome") for vm in ("sandbox", "web-1"))
    expect(next(plans)).to_have_text("Start VM sandbox is stopped, so the restart starts it")
    expect(next(plans)).to_have_text("Restart")


def test_a_lower_retention_names_the_backups_that_the_next_run_deletes(
    ui: Ui, cluster: WebCluster, name: str
) -> None:
    client = cluster.client
    client.create_vm(SPEC)
    client.wait_vm(name, [WaitCondition.STOPPED])
    keep = Retention(last=3)
    client.set_backup_schedule(
        BackupScheduleSpec(name="often", vms=(name,), every_seconds=86_400, keep=keep)
    )
    try:
        wait_until(lambda: client.backup_schedule("often").vms[0].backup)
        page = ui.open("/backups/schedules")
        choose(page, "Actions for often", "Edit")
        dialog = change(page, "schedule.edit")
        dialog.get_by_label("Keep last").fill("1")
        expect(dialog).to_contain_text(re.compile(rf"next run deletes 1 backup: {name} from 20"))
        dialog.get_by_label("Keep last").fill("2")
        expect(dialog.locator(".plan-warnings")).to_have_count(0)
    finally:
        client.delete_backup_schedule("often")


def test_a_policy_cannot_lock_out_all_administrators(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/access/policies")
    press(page, "Add policy")
    dialog = change(page, "policy.set")
    text = 'forbid (principal, action, resource) when { principal.role == "admin" };'
    fill(dialog, name="oops", text=text)
    expect(dialog).to_contain_text("would lock out all administrators")
    expect(dialog).not_to_contain_text("The text is valid")
    dialog.locator("[data-confirm]").click()
    expect(dialog).to_contain_text("The change failed")
    assert "oops" not in {policy.name for policy in cluster.client.policies()}


def test_a_token_for_a_tenant_shows_its_real_rights_and_its_warning(
    ui: Ui, cluster: WebCluster
) -> None:
    page = ui.open("/access/tokens")
    press(page, "Create token")
    dialog = change(page, "token.create")
    fill(dialog, name="bleu-admin")
    dialog.get_by_label("Role").select_option("admin")
    expect(dialog).to_contain_text("drain hosts")
    fill(dialog, tenants="bleu")
    rights = "within bleu: list and read resources; manage VMs, volumes and images; access guests"
    expect(dialog.get_by_role("listitem").last).to_have_text(re.compile(f"{rights}$"))
    expect(dialog).to_contain_text("Tenant bleu is new, and has no quota")
    assert "bleu-admin" not in {token.name for token in cluster.client.tokens()}
    confirm(dialog)
    expect(page.locator(".toast")).to_contain_text("Tenant bleu is new")
    token = next(token for token in cluster.client.tokens() if token.name == "bleu-admin")
    cluster.client.revoke_token(token.id)


@pytest.mark.long
def test_two_drained_hosts_keep_the_quorum_and_get_their_vms_back(ui: Ui) -> None:
    with web_cluster(filled=False) as own, Visit(ui.browser, own.origin()) as visit:
        client = own.client
        (own.root / "disk.img").write_bytes(b"x" * 65536)
        client.upload_image(own.root / "disk.img", "tiny", "1")
        spec = VmSpec(name="roamer", image="tiny:1", memory_mib=64)
        client.create_vm(spec, power=Power.RUNNING, on_node="n2")
        client.apply_vm(VmSpec(name="roamer"), on_node="*")
        client.wait_vm("roamer", [WaitCondition.RUNNING])
        client.cordon_node("n3")
        page = visit.open_loaded("/hosts/n2", token=own.tokens["admin"])
        press(page, "Drain")
        dialog = change(page, "host.drain")
        expect(dialog).to_contain_text("loses its quorum if the hosts of n2, n3 are off together")
        confirm(dialog)
        for host, other in (("n2", "n3"), ("n3", "n2")):
            navigate(page, f"/hosts/{host}")
            expect(page.get_by_text(f"if this host is off together with {other}")).to_be_visible()
        client.acquire_maintenance_lock("alice", nodes=["n3"])
        expect(page.get_by_text("you can shut the host down")).to_be_visible()
        client.release_maintenance_lock("alice")

        navigate(page, "/")
        press(page, "Return VMs")
        confirm(change(page, "host.return"))
        wait_until(lambda: client.vm("roamer").node == "n2")
