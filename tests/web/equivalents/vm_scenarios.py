"""The cases for the dialogs of one VM and of the VM list."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from playwright.sync_api import Page

from blixard.model.network import NetworkSpec
from blixard.model.placement import PlacementSpec
from blixard.model.pool import PoolSpec
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.web.cluster import WebCluster
from tests.web.equivalents.case import AWKWARD, Case, Rounds, Step, scenario

IMAGE = "base:1"
MORE = "More actions"
SSH_KEY = (
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f "
    'jörg\'s "laptop"'
)
NOTES = f"{AWKWARD}\n\n  second line"
USER_DATA = "#cloud-config\npassword: '{{ secret }}'\n"


def create_vms(
    cluster: WebCluster, names: str, node: str = "n1", *, running: bool = True, **fields: Any
) -> None:
    """Create small VMs, and wait until they have their power state."""
    fields = {"image": IMAGE, "memory_mib": 64} | fields
    power = Power.RUNNING if running else Power.STOPPED
    for name in names.split():
        cluster.client.create_vm(VmSpec(name=name, **fields), power=power, on_node=node)
    wait_for(cluster, names.split(), WaitCondition.RUNNING if running else WaitCondition.STOPPED)


def wait_for(cluster: WebCluster, names: Iterable[str], condition: WaitCondition) -> None:
    """Wait until each VM meets a condition."""
    for name in names:
        cluster.client.wait_vm(name, [condition], timeout_seconds=180)


def on_vm(kind: str, vm: str, item: str, fields: dict[str, Any], expected: Any) -> Case:
    """Return the case for an item of a VM's menu, which changes only that VM."""
    return Case(kind, f"/vms/{vm}", [(MORE, item)], fields, {f"vm/{vm}": expected})


def on_vms(kind: str, vms: str, button: str, fields: dict[str, Any], expected: Any) -> Case:
    """Return the case for a bulk action, which has the same result for each VM."""

    def select(page: Page) -> None:
        for name in vms.split():
            page.get_by_label(f"Select {name}", exact=True).check()
        bar = page.get_by_role("group", name="Actions for the selected VMs")
        bar.get_by_role("button", name=button, exact=True).click()

    route = f"/vms?q={vms.partition(' ')[0].rstrip('1')}"
    return Case(kind, route, [select], fields, {f"vm/{name}": expected for name in vms.split()})


def create_case(name: str) -> Case:
    """Return a case that uses most fields of the form for a new VM."""
    fields: dict[str, Any] = {
        "spec.name": name,
        "spec.description": NOTES,
        "spec.labels": f"note={AWKWARD}\nversion=1.10\nenabled=no",
        "spec.vcpus": "2",
        "spec.memory_mib": "0.125",
        "spec.max_memory_mib": "256M",
        "user": "anna",
        "spec.dns_servers": "192.0.2.53, 2001:db8::53",
        "ssh_keys": SSH_KEY,
        "packages": "qemu-guest-agent, curl",
        "spec.placement.apart": name,
        "spec.graphics": "vnc",
        "spec.on_crash": "restart",
        "spec.image_streaming": "disabled",
        "spec.disk_limit_mib_per_second": "2048",
        "on_node": "n2",
    }
    labels = {"note": AWKWARD, "version": "1.10", "enabled": "no"}
    vm = {"state": "running", "node": "n2", "description": NOTES, "labels": labels}
    vm["dns_servers"] = ["192.0.2.53", "2001:db8::53"]
    steps = [lambda page: page.get_by_label("Image").select_option(index=1)]
    return Case("vm.create", "/create-vm", steps, fields, {f"vm/{name}": vm})


@scenario("vm.rebuild vm.edit")
def static_address_and_rebuild(cluster: WebCluster, directory: Path) -> Rounds:
    create_vms(cluster, "app", running=False)
    (image := directory / "next.raw").write_bytes(b"2" * 1024)
    cluster.client.upload_image(image, "next", "2")
    cluster.client.set_network(NetworkSpec(name="office"))
    static = {
        "spec.nics[0].network": "office",
        "spec.nics[0].static_addresses": "192.0.2.21/24, 2001:db8::21/64",
        "spec.nics[0].gateways": "192.0.2.1",
        "spec.dns_servers": "192.0.2.53",
    }
    yield [
        Case(
            "vm.edit",
            "/edit-vm/app",
            [],
            static,
            {"vm/app": {"dns_servers": ["192.0.2.53"]}},
            has_ids=True,
        )
    ]
    fields = {"image": "next:2", "confirmation": "app"}
    yield [on_vm("vm.rebuild", "app", "Rebuild", fields, {"image": "next:2", "state": "stopped"})]
    login = {"replace_user_data": True, "user": "anna", "ssh_keys": SSH_KEY}
    yield [Case("vm.edit", "/edit-vm/app", [], login, {"vm/app": {"has_user_data": True}})]


@scenario("vm.start vm.stop vm.restart vm.pause vm.resume vm.migrate vm.clone vm.rename vm.delete")
def vm_actions(cluster: WebCluster, _directory: Path) -> Rounds:
    create_vms(cluster, "start delete-off", running=False)
    create_vms(cluster, "stop kill restart pause resume live offline clone rename delete-on")
    cluster.client.pause_vm("resume")
    wait_for(cluster, ["resume"], WaitCondition.PAUSED)
    live = {"target_node_id": "n2", "mib_per_second": "100"}
    offline = {"target_node_id": "n3", "offline": True, "force": True}
    yield [
        on_vm("vm.start", "start", "Start", {}, {"state": "running"}),
        on_vm("vm.stop", "stop", "Stop", {"timeout_seconds": "90"}, {"state": "stopped"}),
        on_vm("vm.stop", "kill", "Stop", {"force": True}, {"calls": ["start", "destroy"]}),
        on_vm("vm.restart", "restart", "Restart", {}, {"calls": ["start", "shutdown", "start"]}),
        on_vm("vm.pause", "pause", "Pause", {}, {"state": "paused"}),
        on_vm("vm.resume", "resume", "Resume", {}, {"state": "running"}),
        on_vm("vm.migrate", "live", "Migrate", live, {"node": "n2", "state": "running"}),
        on_vm("vm.migrate", "offline", "Migrate", offline, {"node": "n3", "state": "running"}),
        on_vm("vm.rename", "rename", "Rename", {"new_name": "2024"}, None),
        on_vm("vm.delete", "delete-off", "Delete", {"confirmation": "delete-off"}, None),
        on_vm("vm.delete", "delete-on", "Delete", {"confirmation": "delete-on"}, None),
        Case(
            "vm.clone",
            "/vms/clone",
            [(MORE, "Clone")],
            {"spec.name": "no", "state": True},
            {"vm/no": {"state": "running"}},
        ),
    ]


@scenario("vm.create")
def vm_installation(_cluster: WebCluster, _directory: Path) -> Rounds:
    common = {"spec.memory_mib": "64M", "spec.disk_mib": "64M", "on_node": "n1"}
    forms = {
        "disc": {"spec.cdrom": IMAGE, "spec.drivers": IMAGE, "spec.cpu_model": "fake"},
        "pxe": {"spec.boot_order": "network,disk", "spec.graphics": "none"},
    }
    yield [
        Case(
            "vm.create",
            "/create-vm?source=iso",
            [],
            {"spec.name": name} | common | fields,
            {f"vm/{name}": {"state": "running", "image": ""}},
        )
        for name, fields in forms.items()
    ]


@scenario("vm.create vm.edit vm.replication")
def vm_settings(cluster: WebCluster, directory: Path) -> Rounds:
    (directory / "user-data.yaml").write_text(USER_DATA)
    placement = PlacementSpec(apart=("a",), prefer_apart=("hidden",))
    create_vms(cluster, "edit", max_vcpus=4, placement=placement, nics=(NicSpec(network="nat"),))
    create_vms(
        cluster, "clear", description="old", labels={"a": "b"}, cdrom=IMAGE, disk_limit_iops=9
    )
    create_vms(cluster, "replicate")
    windows: dict[str, Any] = {
        "spec.name": "windows",
        "spec.os": "windows-server",
        "spec.memory_mib": "0.25",
        "spec.firmware": "uefi",
        "spec.nic_model": "virtio",
        "spec.user_data": USER_DATA,
        "spec.disks[0].volume": "windows-data",
        "spec.disks[0].size_mib": "0.0625",
        "spec.disks[0].bus": "virtio",
        "spec.smbios_serial": "SN 1",
        "tenant": "acme",
        "on_node": "n1",
        "state": False,
    }
    windows_steps: list[Step] = [
        lambda page: page.get_by_label("Image").select_option(IMAGE),
        lambda page: page.get_by_role("radio", name="User-data").check(),
        "Add volume",
    ]
    edit = {
        "spec.vcpus": "2",
        "spec.nics[0].forwards": "42222:22",
        "spec.placement.apart": "",
        "spec.placement.together": "b",
        "spec.autostart": "never",
        "spec.disk_limit_iops": "500",
        "spec.network_limit_mbit_per_second": "100",
    }
    edited = {"vcpus": 2, "placement": {"apart": [], "together": ["b"], "prefer_apart": ["hidden"]}}
    edited |= {"disk_limit_iops": 500, "network_limit_mbit_per_second": 100}
    clear = {
        "spec.description": "",
        "spec.labels": "",
        "spec.cdrom": "",
        "spec.disk_limit_iops": "",
    }
    cleared = {"description": "", "labels": {}, "cdrom": "", "nics": [], "disk_limit_iops": 0}
    replicate = {"spec.protect.copies": "2", "spec.protect.every_seconds": "90", "spec.ha": True}
    replicated = {"protect": {"copies": 2, "every_seconds": 90}, "ha": "restart"}
    created = {"tenant": "acme", "state": "stopped", "disk_bus": "sata", "nic_model": "virtio"}
    route = "/vms/replicate/replication"
    yield [
        create_case("created"),
        Case("vm.edit", "/edit-vm/edit", [], edit, {"vm/edit": edited}, has_ids=True),
        Case("vm.create", "/create-vm", windows_steps, windows, {"vm/windows": created}),
        Case("vm.edit", "/edit-vm/clear", ["Remove interface 1"], clear, {"vm/clear": cleared}),
        Case("vm.replication", route, ["Set up"], replicate, {"vm/replicate": replicated}),
    ]
    # Each cluster has its own key for the fingerprint of user-data, so the state cannot compare it.
    spec = VmSpec(name="windows", user_data=USER_DATA)
    assert not cluster.client.apply_vm(spec, dry_run=True).changed
    off = {"vm/replicate": {"ha": "none"}}
    yield [Case("vm.replication", route, ["Configure"], {"spec.protect.copies": "0"}, off)]


@scenario("vm.ha")
def shared_pool_ha(cluster: WebCluster, directory: Path) -> Rounds:
    path = str(directory.parent)  # The path must be equal in all clusters.
    cluster.client.set_pool(PoolSpec(name="shared", path=path, shared=True, plain_directory=True))
    create_vms(cluster, "pooled", pool="shared")
    for button, mode in (("Turn on", "restart"), ("Turn off", "none")):
        yield [Case("vm.ha", "/vms/pooled/replication", [button], {}, {"vm/pooled": {"ha": mode}})]


@scenario("vms.start vms.stop vms.restart vms.migrate vms.label vms.delete")
def bulk_actions(cluster: WebCluster, _directory: Path) -> Rounds:
    create_vms(cluster, "up1 up2", running=False)
    create_vms(cluster, "down1 down2 again1 again2 move1 move2 tag1 gone1 gone2")
    create_vms(cluster, "tag2", labels={"count": "007"})
    label, restarted = {"key": "note", "value": AWKWARD}, {"calls": ["start", "destroy", "start"]}
    yield [
        on_vms("vms.start", "up1 up2", "Start", {}, {"state": "running"}),
        on_vms("vms.stop", "down1 down2", "Stop", {}, {"state": "stopped"}),
        on_vms("vms.restart", "again1 again2", "Restart", {"force": True}, restarted),
        on_vms("vms.migrate", "move1 move2", "Migrate", {"target_node_id": "n2"}, {"node": "n2"}),
        on_vms("vms.label", "tag1 tag2", "Label", label, {"labels": {"note": AWKWARD}}),
        on_vms("vms.delete", "gone1 gone2", "Delete", {"confirmation": "delete"}, None),
    ]


@scenario("snapshot.create snapshot.revert snapshot.delete vm.clone")
def snapshots(cluster: WebCluster, _directory: Path) -> Rounds:
    create_vms(cluster, "take revert forget origin")
    for name in ("revert", "forget", "origin"):
        cluster.client.create_snapshot(name, "old")
        cluster.client.wait_snapshot(name, "old")

    def case(kind: str, vm: str, step: Step, fields: dict[str, Any], expected: Any) -> Case:
        return Case(kind, f"/vms/{vm}/snapshots", [step], fields, expected)

    menu, new = "Actions for old", {"snapshot": "123", "description": AWKWARD, "disk_only": True}
    taken = {
        "vm/take": {
            "snapshots": {"123": {"state": "ready", "description": AWKWARD, "memory": False}}
        }
    }
    reverted = {"vm/revert": {"state": "stopped", "reverting_to": ""}}
    yield [
        case("snapshot.create", "take", "Take snapshot", new, taken),
        case("snapshot.revert", "revert", (menu, "Revert"), {"power": "stopped"}, reverted),
        case("snapshot.delete", "forget", (menu, "Delete"), {}, {"vm/forget": {"snapshots": {}}}),
        case("vm.clone", "origin", (menu, "Clone"), {}, {"vm/origin-clone": {"state": "stopped"}}),
    ]


@scenario("deleted-vm.retention deleted-vm.undelete deleted-vm.purge volume.protect")
def deleted_vms(cluster: WebCluster, _directory: Path) -> Rounds:
    def retention(days: int) -> Case:
        expected = {"retention": {"seconds": days * 86_400}}
        return Case(
            "deleted-vm.retention",
            "/deleted-vms",
            ["Set retention"],
            {"seconds": str(days)},
            expected,
        )

    def protection(item: str, *, is_on: bool) -> Case:
        expected = {"volume/ledger": {"deletion_protection": is_on}}
        return Case("volume.protect", "/volumes", [("Actions for ledger", item)], {}, expected)

    def action(item: str, name: str, fields: dict[str, Any], expected: dict[str, Any]) -> Case:
        steps = [(f"Actions for {name}", item)]
        return Case(
            f"deleted-vm.{item.lower()}", "/deleted-vms", steps, fields, expected, has_ids=True
        )

    names = ("wanted", "junk")
    create_vms(cluster, " ".join(names), running=False)
    cluster.client.create_volume("ledger", 8)
    yield [retention(7), protection("Protect from deletion", is_on=True)]
    for name in names:
        cluster.client.delete_vm(name)
    wait_for(cluster, names, WaitCondition.ABSENT)
    yield [
        action(
            "Undelete",
            "wanted",
            {"new_name": "back", "without_nics": True},
            {"vm/back": {"state": "stopped", "nics": []}},
        ),
        action("Purge", "junk", {"confirmation": "junk"}, {"deleted/junk": None}),
        retention(0),
        protection("Allow deletion", is_on=False),
    ]
