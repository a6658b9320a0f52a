"""Chooses the devices for a VM. Plans and rules share this code, so that they agree."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable, Sequence

from blixard.model.device import DeviceAssignment, DeviceGroup, without_companions
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.devices import inventory

Assignments = tuple[DeviceAssignment, ...]


def allocate(
    state: ClusterState, vm: VmRecord, node: str, free: Sequence[DeviceGroup] | None = None
) -> Assignments:
    """Return as many of a VM's devices as a node can provide. The VM keeps those that it holds.

    :param free: the groups to choose from; by default, all that no other VM holds.
    """
    if free is None:
        free = inventory.free_groups(state, node, except_vm=vm.uuid)
    held = [assignment for assignment in vm.held_devices if assignment.node == node]
    options = {
        name: [group for group in free if may_use(state, vm, node, name, group)]
        for name in vm.spec.devices
    }
    chosen: dict[DeviceGroup, str] = {}
    # Classes can overlap, so the class with the fewest devices chooses first.
    for name in sorted(vm.spec.devices, key=lambda name: (len(options[name]), name)):
        ranked = [
            (_rank(group, name, held), position)
            for position, group in enumerate(options[name])
            if group not in chosen
        ]
        if ranked:
            chosen[options[name][min(ranked)[1]]] = name
    for name in (Counter(vm.spec.devices) - Counter(chosen.values())).elements():
        chosen = _with_function_of_card(state, vm, node, name, chosen)
    return as_assignments(vm, node, ((name, group) for group, name in chosen.items()))


def _with_function_of_card(
    state: ClusterState, vm: VmRecord, node: str, name: str, chosen: dict[DeviceGroup, str]
) -> dict[DeviceGroup, str]:
    """Serve the class `name` from a chosen graphics card, for a VM that lists each function."""
    for card, card_class in chosen.items():
        companions = [device for device in card if device not in without_companions(card)]
        for companion in companions if card_class != name else ():
            part = tuple(device for device in card if device.iommu_group == companion.iommu_group)
            if may_use(state, vm, node, name, part):
                rest = tuple(device for device in card if device not in part)
                kept = {rest if group == card else group: held for group, held in chosen.items()}
                return kept | {part: name}
    return chosen


def _rank(group: DeviceGroup, name: str, held: Sequence[DeviceAssignment]) -> tuple[int, int]:
    """Rank the groups that the VM holds for this class first, and those for other classes last."""
    for position, assignment in enumerate(held):
        if inventory.is_among(group, [assignment.devices]):
            return (0 if assignment.device_class == name else 3), position
    was_replugged = any(inventory.has_same_serial(group, other.devices) for other in held)
    return (1 if was_replugged else 2), 0


def as_assignments(
    vm: VmRecord, node: str, choices: Iterable[tuple[str, DeviceGroup]]
) -> Assignments:
    """Convert (class, group) pairs to assignments, in the order of the VM's spec."""
    counts: Counter[str] = Counter()
    assignments = []
    for name, group in sorted(choices, key=lambda choice: vm.spec.devices.index(choice[0])):
        counts[name] += 1
        mac = ""
        if any(device.is_network and device.physical_function for device in group):
            digest = hashlib.sha256(f"{vm.uuid}/{name}/{counts[name]}".encode()).digest()
            mac = f"02:{digest[:5].hex(':')}"  # a locally administered unicast address
        assignments.append(DeviceAssignment(device_class=name, node=node, devices=group, mac=mac))
    return tuple(assignments)


def may_use(state: ClusterState, vm: VmRecord, node: str, name: str, group: DeviceGroup) -> bool:
    """Return whether a group can serve as a VM's device of the class `name`."""
    record = state.device_classes.get(name)
    if record is None or not record.spec.admits(vm.owner):
        return False
    return record.spec.selects(node, group) and not bypasses_filters(vm, group)


def bypasses_filters(vm: VmRecord, group: DeviceGroup) -> bool:
    """Return whether a group would let the guest avoid its security groups or its rate limit."""
    is_filtered = bool(vm.spec.security_groups or vm.spec.network_limit_mbit_per_second)
    return is_filtered and any(device.is_network for device in group)


def missing_classes(vm: VmRecord, assignments: Iterable[DeviceAssignment]) -> list[str]:
    """Return the entries of a VM's spec that the assignments do not cover."""
    assigned = Counter(assignment.device_class for assignment in assignments)
    return list((Counter(vm.spec.devices) - assigned).elements())


def without(free: Iterable[DeviceGroup], assignments: Assignments) -> list[DeviceGroup]:
    """Return the groups that remain free after the assignments."""
    taken = {device for assignment in assignments for device in assignment.devices}
    return [group for group in free if taken.isdisjoint(group)]
