"""A GPU is assigned with the functions of its card that are in other IOMMU groups."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from blixard.model.device import HostDevice
from blixard.model.replicated.devices import PutDeviceClass, ReportDevices
from blixard.model.vm import Power
from blixard.reconcile.host.device_loop import report_devices
from blixard.state.devices import inventory
from blixard.state.devices.allocation import allocate, without
from tests.state.devices.test_assignments import DeviceCluster
from tests.support.devices import AUDIO, GPU, split_card

CARD = split_card(1)
ADDRESSES = [device.address for device in CARD]
BOTH = replace(GPU, name="both", ids=GPU.ids + AUDIO.ids)


def cluster_with(devices: tuple[HostDevice, ...]) -> DeviceCluster:
    cluster = DeviceCluster(n1=devices)
    cluster.commit(PutDeviceClass(spec=BOTH))
    return cluster


def restart(cluster: DeviceCluster, name: str) -> None:
    cluster.stop(name)
    assert not cluster.change(name, Power.RUNNING).message


@pytest.mark.parametrize("classes", [("gpu",), ("both",), ("gpu", "audio")])
def test_one_vm_gets_the_whole_card(classes: tuple[str, ...]) -> None:
    cluster = cluster_with(CARD)
    assert inventory.count_groups(cluster.state, "n1", BOTH) == (1, 1)
    planned = replace(cluster.vm("a"), spec=replace(cluster.vm("a").spec, devices=classes))
    assert without([CARD], allocate(cluster.state, planned, "n1")) == []
    assert not cluster.give("a", *classes)
    assert cluster.addresses("a") == ADDRESSES
    restart(cluster, "a")
    assert cluster.addresses("a") == ADDRESSES
    assert "no free device" in cluster.give("b", "both")


def test_audio_function_is_no_gpu_and_gives_no_access_to_one() -> None:
    cluster = cluster_with(CARD)
    assert "no free device" in cluster.give("a", "both", "both")
    assert "no device of class audio" in cluster.give("a", "audio")


def test_card_is_refused_while_the_host_uses_one_function() -> None:
    cluster = cluster_with((CARD[0], replace(CARD[1], blocker="it holds a disk")))
    assert "it holds a disk" in cluster.give("a", "gpu")


def test_older_vm_gets_the_rest_of_its_card_at_its_next_start() -> None:
    cluster = cluster_with(split_card(1, is_linked=False))
    assert not cluster.give("a", "gpu")
    before = cluster.vm("a")
    cluster.commit(ReportDevices(devices=CARD), "n1")
    assert (cluster.vm("a"), cluster.addresses("a")) == (before, ADDRESSES[:1])
    assert "no free device" in cluster.give("b", "both")
    cluster.commit(ReportDevices(devices=(*split_card(0), *CARD)), "n1")
    restart(cluster, "a")
    assert cluster.addresses("a") == ADDRESSES


@pytest.mark.parametrize(
    "holders", [{"a": ("gpu", "audio")}, {"a": ("both", "both")}, {"a": ("gpu",), "b": ("audio",)}]
)
def test_older_vms_keep_functions_that_they_hold_separately(
    holders: dict[str, tuple[str, ...]],
) -> None:
    cluster = cluster_with(split_card(1, is_linked=False))
    for name, classes in holders.items():
        assert not cluster.give(name, *classes)
    cluster.commit(ReportDevices(devices=CARD), "n1")
    for name in holders:
        restart(cluster, name)
    assert [address for name in holders for address in cluster.addresses(name)] == ADDRESSES


async def test_link_is_reported() -> None:
    state, reports = DeviceCluster().state, []

    async def host_devices() -> tuple[HostDevice, ...]:
        return CARD

    async def propose(report: ReportDevices) -> None:
        reports.append(report.devices)

    backend = SimpleNamespace(host_devices=host_devices)
    await report_devices(
        SimpleNamespace(node="n1", state=lambda: state, backend=backend, propose=propose)
    )
    assert reports == [split_card(1, is_linked=True)]
