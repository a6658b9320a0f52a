"""Which VMs become hosts, and under which names."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import Power, VmSpec
from tests.collection.conftest import Play
from tests.collection.modules.conftest import result_of
from tests.collection.plugins.test_inventory_live import Inventory, source
from tests.support.programs.daemon import DaemonProcess

pytestmark = pytest.mark.slow

# The keyed group "db" is created only after the VM of that name has been added.
RESERVED_NAMES = ("all", "ungrouped", "localhost", "blixard", "db", "stopped", "static", "n1")
ACME = {"shop1": {"alias": "shop"}, "shop2": {"alias": "shop"}, "shop3": {"alias": "{{ 1 }}"}}


@pytest.fixture(scope="module", autouse=True)
def vms(daemon: DaemonProcess) -> None:
    with Client(daemon.endpoint) as client:
        for name in RESERVED_NAMES:
            client.create_vm(VmSpec(name=name, image="disk:1"), power=Power.STOPPED)
    image = {"name": "common", "tenant": "shared", "path": str(daemon.root / "disk.raw")}
    result_of("image", endpoint=daemon.endpoint, **image)
    for name, labels in ACME.items():
        options = {"name": name, "image": "common:1", "tenant": "acme", "labels": labels}
        result_of("vm", endpoint=daemon.endpoint, **options)


@pytest.mark.parametrize("nodes_file", ["b-before", "d-after"])
def test_vm_with_a_conflicting_name_is_skipped(
    nodes_file: str, daemon: DaemonProcess, tmp_path: Path
) -> None:
    source(tmp_path, nodes_file, endpoint=daemon.endpoint, include=["nodes"])
    (tmp_path / "inventory/a.yml").write_text("static: {hosts: {printer: {room: 1}}}")
    source(
        tmp_path,
        "c",
        endpoint=daemon.endpoint,
        tenant="default",
        node=None,
        guest_connection="always",
        groups={"stopped": "blixard.power == 'stopped'"},
        keyed_groups=[{"key": "blixard.spec.labels.tier", "separator": ""}],
    )
    inventory = Inventory(tmp_path)
    assert inventory.hosts.keys() == {"db1", "web1", "n1", "printer"}
    assert inventory.hosts["printer"] == {"room": 1}
    assert inventory.hosts["n1"].keys() == {"blixard_node", "ansible_host"}
    assert (inventory.groups["db"], inventory.groups["blixard"]) == (["db1"], ["n1"])
    for name in RESERVED_NAMES:
        assert f"VM {name} is left out" in inventory.warnings
    assert "node has no value" in inventory.warnings


def test_filters_and_hostnames_select_and_name_the_hosts(
    daemon: DaemonProcess, tmp_path: Path
) -> None:
    names = ["blixard.spec.labels.alias", "'vm-' ~ blixard.spec.name"]
    files: dict[str, dict[str, object]] = {
        "acme": {"tenant": "acme"},
        "renamed": {"filters": "blixard.spec.name in ['all', 'localhost']"},
        "labelled": {"filters": ["blixard.spec.labels.tier != 'db'", "blixard.node == 'n1'"]},
    }
    for name, options in files.items():
        source(tmp_path, name, endpoint=daemon.endpoint, hostnames=names, **options)
    inventory = Inventory(tmp_path)
    assert {name: host["ansible_blixard_vm"] for name, host in inventory.hosts.items()} == {
        "shop": "shop1",
        "vm-all": "all",
        "vm-localhost": "localhost",
        "vm-web1": "web1",
    }
    assert "VM shop2 is left out: VM shop1 has the same host name" in inventory.warnings
    assert "VM shop3 is left out: the option hostnames gives no valid" in inventory.warnings
    assert "!= 'db' is undefined for 11 VMs" in inventory.warnings


def test_a_mistake_in_the_file_is_an_error_and_selects_no_vm(
    daemon: DaemonProcess, play: Play, tmp_path: Path
) -> None:
    mistakes: dict[str, dict[str, object]] = {
        "Did you mean tenant?": {"tennant": "acme"},
        "unknown option label in": {"label": None},
        "must be a list of Jinja2 expressions": {"filters": {"state": "running"}},
        "blixard.node is not true or false": {"filters": ["blixard.node"]},
        "filters: blixard.node = 'n1':": {"filters": ["blixard.node = 'n1'"]},
        "is undefined for 13 VMs": {"filters": ["blixard.nod == 'n1'"], "strict": True},
    }
    for number, options in enumerate(mistakes.values()):
        source(tmp_path, str(number), endpoint=daemon.endpoint, **options)
    done = play([], "-i", "inventory", "--list-hosts")
    assert done.returncode != 0 and "web1" not in done.stdout
    for message in mistakes:
        assert message in " ".join(done.stderr.split())


def test_vm_info_filters_by_tenant(daemon: DaemonProcess) -> None:
    def found(**filters: str) -> list[str]:
        vms = result_of("vm_info", endpoint=daemon.endpoint, **filters)["vms"]
        return [vm["spec"]["name"] for vm in vms]

    assert found(tenant="acme") == list(ACME)
    assert found(tenant="acme", name="shop1") == ["shop1"]
    assert found(tenant="acme", name="web1") == []
