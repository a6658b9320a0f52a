"""Answers which devices a node has, and which VMs hold them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator

from blixard.model.device import DeviceBus, DeviceClassSpec, DeviceGroup, without_companions
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.indexes.node_load import ZERO_LOAD


def groups_on(state: ClusterState, node: str) -> list[DeviceGroup]:
    """Return all devices of a node in their groups, sorted by address."""
    groups, gpu_groups = defaultdict(list), _gpu_groups(state, node)
    for device in sorted(state.devices.get(node, ()), key=lambda device: device.address):
        number = gpu_groups.get(device.address, device.iommu_group)
        groups[device.bus, number or device.address].append(device)
    return [tuple(group) for group in groups.values()]


def _gpu_groups(state: ClusterState, node: str) -> dict[str, str]:
    """Map the address of each function that is assigned with a GPU to that GPU's IOMMU group.

    A function that a VM holds as a device of its own stays separate, so that the VM still starts.
    """
    devices = state.devices.get(node, ())
    if not any(device.gpu for device in devices):
        return {}
    numbers = {device.address: device.iommu_group for device in devices}
    holdings = {
        device.identity: {other.address for other in group}
        for _, group in held_groups(state, node)
        for device in group
    }
    separate = {
        device.iommu_group
        for device in devices
        if device.identity in holdings and device.gpu not in holdings[device.identity]
    }
    return {
        device.address: numbers.get(device.gpu, device.iommu_group)
        for device in devices
        if device.gpu and device.iommu_group not in separate
    }


def group_blocker(group: DeviceGroup) -> str:
    """Return why no guest may have a group, or ''."""
    if reason := next((device.blocker for device in group if device.blocker), ""):
        return reason
    lacks_iommu = group[0].bus is DeviceBus.PCI and not group[0].iommu_group
    return "the device is in no IOMMU group" if lacks_iommu else ""


def usable_groups(state: ClusterState, node: str) -> list[DeviceGroup]:
    """Return the groups of a node that guests may have."""
    return [group for group in groups_on(state, node) if not group_blocker(group)]


def identities(group: DeviceGroup) -> frozenset[tuple[str, str, str]]:
    """Return what identifies a group. Its number does not, because a reboot can change that."""
    return frozenset(device.identity for device in group)


def is_among(group: DeviceGroup, groups: Iterable[DeviceGroup]) -> bool:
    """Return whether one of `groups` consists of exactly the devices of `group`.

    A GPU that was assigned without the other functions of its card counts as that card.
    """
    whole, main = identities(group), identities(without_companions(group))
    return any(
        identities(other) == whole or identities(without_companions(other)) == main
        for other in groups
    )


def has_same_serial(first: DeviceGroup, second: DeviceGroup) -> bool:
    """Return whether two groups are the same USB device, possibly on different ports."""
    return bool(first[0].serial) and first[0].identity[1:] == second[0].identity[1:]


def device_users(state: ClusterState, node: str) -> list[VmRecord]:
    """Return the VMs of all tenants that have devices and are on a node or on their way to it."""
    uuids = set(state.device_users_by_node.get(node, ()))
    if incoming := state.loads.get(node, ZERO_LOAD).incoming:
        for others in state.device_users_by_node.values():
            uuids.update(uuid for uuid in others if uuid in incoming)
    return [state.vms[uuid] for uuid in sorted(uuids)]


def held_groups(state: ClusterState, node: str) -> Iterator[tuple[VmRecord, DeviceGroup]]:
    """Yield each group that a VM holds on a node, with that VM."""
    for vm in device_users(state, node):
        yield from ((vm, held.devices) for held in vm.held_devices if held.node == node)


def free_groups(state: ClusterState, node: str, *, except_vm: str = "") -> list[DeviceGroup]:
    """Return the usable groups of a node in which no VM, apart from `except_vm`, holds a device.

    A USB device that was plugged into another port still belongs to its VM.
    """
    usable = usable_groups(state, node)
    held = [group for vm, group in held_groups(state, node) if vm.uuid != except_vm]
    taken = {device.identity for group in held for device in group}
    unplugged = [group for group in held if group[0].serial and not is_among(group, usable)]
    return [
        group
        for group in usable
        if taken.isdisjoint(identities(group))
        and not any(has_same_serial(group, other) for other in unplugged)
    ]


def count_groups(state: ClusterState, node: str, spec: DeviceClassSpec) -> tuple[int, int]:
    """Return how many usable groups of a class a node has, and how many of them are free."""
    total = sum(spec.selects(node, group) for group in usable_groups(state, node))
    return total, total and sum(spec.selects(node, group) for group in free_groups(state, node))
