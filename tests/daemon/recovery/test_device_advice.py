"""VMs with host devices on complete daemons, including the commands that errors advise."""

from __future__ import annotations

import pytest

from blixard.model.device import HostDevice
from tests.daemon.recovery.test_host_advice import metric
from tests.support.clusters.operated import OperatedCluster
from tests.support.devices import cards, dongle

pytestmark = pytest.mark.slow


async def plug(cluster: OperatedCluster, node: str, *devices: HostDevice) -> None:
    cluster[node].backend.devices = devices
    await cluster.until(lambda: cluster.state.devices.get(node, ()) == devices)


def guest_addresses(cluster: OperatedCluster, name: str) -> list[str]:
    vm = cluster.vm(name)
    return cluster[vm.node].guest_devices()[vm.uuid]


async def test_a_replugged_and_a_lost_device(cluster: OperatedCluster) -> None:
    await plug(cluster, "node1", dongle(1))
    assert "no usable PCI" in await cluster.run("device-class create dongle --id 0529:0001")
    await cluster.run("device-class update dongle --bus usb")
    await cluster.add_vm("web", "--device dongle")
    assert "dongle: 1-1 on node1" in await cluster.run("vm show web")
    assert "web" in await cluster.run("device list")
    assert "0529:0001" in await cluster.run("device-class list")
    assert "0 of 1 on node1" in await cluster.run("device-class show dongle")
    labels = {"device_class": "dongle", "state": "assigned"}
    assert await metric(cluster, "blixard_node_devices", **labels) == 1

    await plug(cluster, "node1", dongle(2, "other"), dongle(3))
    await cluster.follow("vm_device_unavailable", "vm/web", "vm restart")
    assert guest_addresses(cluster, "web") == ["1-3"]

    await plug(cluster, "node1")
    await cluster.follow("vm_device_unavailable", "vm/web", "vm update")
    await cluster.run("vm restart web")
    assert guest_addresses(cluster, "web") == []
    await cluster.run("device-class delete dongle")


async def test_warnings_about_shared_devices_and_unknown_nodes(cluster: OperatedCluster) -> None:
    await plug(cluster, "node1", dongle(1), dongle(2, "other"))
    create = "device-class create --bus usb --id 0529:0001"
    assert "warning" not in await cluster.run(f"{create} cad --serial other --tenant design")
    assert "warning" not in await cluster.run(f"{create} port --address node1/1-1")
    assert (await cluster.run(f"{create} any")).count("shares devices with class cad") == 1
    assert "node9, which is not a node" in await cluster.run(f"{create} typo --address node9/1-1")


async def test_autostart_finds_a_device_at_its_new_address(cluster: OperatedCluster) -> None:
    await plug(cluster, "node1", dongle(9))
    await cluster.run("device-class create dongle --bus usb --id 0529:0001")
    await cluster.add_vm("web", "--device dongle")
    host = cluster["node1"]
    await host.power_off()
    host.settings["vm.fake_devices"] = ["usb:0529:0001:A1"]
    await host.start()
    await cluster.until(host.guest_devices)
    assert guest_addresses(cluster, "web") == [host.backend.devices[0].address] != ["1-9"]


async def test_drain_migration_revert_and_clone(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await plug(cluster, "node1", *cards(1))
    await plug(cluster, "node2", *cards(2))
    assert "whole IOMMU group" in await cluster.run("device-class create gpu --id 10de:2236")
    data = await cluster.add_vm("web", "--device gpu")
    await cluster.run("vm snapshot create web before --disk-only")
    assert "guest must stop" in await cluster.run("node drain node1", code=None)
    await cluster.run("node drain node1 --unmovable shut_down")
    assert not cluster["node1"].guest_devices()
    await cluster.run("node uncordon node1")
    await cluster.assert_runs_with("web", data)

    await cluster.run("vm pause web")
    assert "'blixard vm resume web' and" in await cluster.run("vm migrate web", code=1)
    await cluster.run("vm resume web")
    assert "migrate web --offline" in await cluster.run("vm migrate web", code=1)
    await cluster.run("node cordon node2")
    assert "is cordoned" in await cluster.run("vm migrate web", code=1)
    await cluster.run("node uncordon node2")
    await cluster.run("vm migrate web --offline")
    await cluster.assert_runs_with("web", data)
    assert guest_addresses(cluster, "web") == ["0000:02:00.0", "0000:02:00.1"]
    assert not cluster.vm("web").reboot_required
    await cluster.run("vm snapshot revert web before --power running")
    assert guest_addresses(cluster, "web") == ["0000:02:00.0", "0000:02:00.1"]

    await cluster.run("vm clone web copy --start")
    await cluster.until(cluster["node1"].guest_devices)
    assert guest_addresses(cluster, "copy") == ["0000:01:00.0", "0000:01:00.1"]
    assert "no free device" in await cluster.run("vm clone web third", code=None)


async def test_restore_drill_import_and_undelete(cluster: OperatedCluster) -> None:
    await plug(cluster, "node1", dongle(1))
    await cluster.run("device-class create dongle --bus usb --id 0529:0001")
    data = await cluster.add_vm("web", "--device dongle")
    await cluster.run("vm backup create web")
    assert "device" not in await cluster.run("vm backup drill web")
    assert "loses its device" in await cluster.run("vm backup restore web --name copy")
    await cluster.run("vm stop web")
    await cluster.run("vm backup restore web --replace --start")
    await cluster.assert_runs_with("web", data)
    assert guest_addresses(cluster, "web") == ["1-1"]
    await cluster.run("vm stop web")
    await cluster.run("vm update web --no-volumes")
    await cluster.run(f"vm export web {cluster.root}/web.tar")
    assert "loses its device" in await cluster.run(f"vm import {cluster.root}/web.tar --name new")

    await cluster.client.set_vm_retention(3600)
    await cluster.run("vm delete web")
    await cluster.run("vm update copy --device dongle")
    assert "cannot start with its devices" in await cluster.run("vm undelete web")
    assert "no free device" in await cluster.run("vm start web", code=None)
    await cluster.run("vm delete copy")
    await cluster.run("vm start web")
    assert guest_addresses(cluster, "web") == ["1-1"]
