"""Host devices for tests, and the check that no device has two users."""

from __future__ import annotations

from collections import Counter

from msgspec.structs import replace

from blixard.model.device import DeviceBus, DeviceClassSpec, HostDevice
from blixard.state.cluster import ClusterState

GPU = DeviceClassSpec(name="gpu", ids=("10de:2236",), tenants=("default",))
AUDIO = DeviceClassSpec(name="audio", ids=("10de:1aef",), tenants=("default",))
NIC = DeviceClassSpec(name="nic", ids=("8086:10ca",), tenants=("default",))
DONGLE = DeviceClassSpec(name="dongle", bus=DeviceBus.USB, ids=("0529:0001",), tenants=("*",))
CLASSES = (GPU, AUDIO, NIC, DONGLE)
VIRTUAL_FUNCTION = HostDevice(
    address="0000:40:10.0",
    id=NIC.ids[0],
    iommu_group="40",
    physical_function="0000:40:00.0",
    is_network=True,
)


def cards(*slots: int) -> tuple[HostDevice, ...]:
    """Return graphics cards, each with a GPU and an audio function in one IOMMU group."""
    return tuple(
        HostDevice(address=f"0000:{slot:02x}:00.{function}", id=spec.ids[0], iommu_group=str(slot))
        for slot in slots
        for function, spec in enumerate((GPU, AUDIO))
    )


def split_card(slot: int, *, is_linked: bool = True) -> tuple[HostDevice, ...]:
    """Return a card with two IOMMU groups. Feature level 21 does not link its functions."""
    gpu, audio = cards(slot)
    audio = replace(audio, iommu_group=str(100 + slot))
    return gpu, replace(audio, gpu=gpu.address) if is_linked else audio


def dongle(port: int, serial: str = "A1") -> HostDevice:
    return HostDevice(bus=DeviceBus.USB, address=f"1-{port}", id=DONGLE.ids[0], serial=serial)


def shared_devices(state: ClusterState) -> list[tuple[str, ...]]:
    """Return the devices that are in more than one assignment."""
    counts = Counter(
        (held.node, *device.identity)
        for vm in state.vms.values()
        for held in vm.held_devices
        for device in held.devices
    )
    return [device for device, count in counts.items() if count > 1]
