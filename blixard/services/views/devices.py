"""Builds the public views of host devices and device classes."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from blixard.model.device import DeviceClass, DeviceClassSpec, NodeDevice
from blixard.model.replicated.devices import DeviceClassRecord
from blixard.state.cluster import ClusterState
from blixard.state.devices import inventory
from blixard.state.scope import ScopedState


def visible_classes(state: ClusterState) -> dict[str, DeviceClassRecord]:
    """Return the classes that the caller may use, by name, without the names of other tenants.

    A tenant's view of the state has all classes, because plans account for the VMs of all tenants.
    """
    visible = {}
    for name, record in sorted(state.device_classes.items()):
        if not isinstance(state, ScopedState):
            visible[name] = record
        elif tenants := tuple(sorted(filter(record.spec.admits, state.tenants))):
            visible[name] = replace(record, spec=replace(record.spec, tenants=tenants))
    return visible


def class_views(state: ClusterState) -> tuple[DeviceClass, ...]:
    """Return the views of the classes that the caller may use, sorted by name."""
    return tuple(class_view(state, record) for record in visible_classes(state).values())


def class_view(state: ClusterState, record: DeviceClassRecord) -> DeviceClass:
    """Return a class with the numbers of its devices."""
    spec, total, free = record.spec, {}, {}
    for node in sorted(state.devices):
        if any(counts := inventory.count_groups(state, node, spec)):
            total[node], free[node] = counts
    vms = sorted(vm.name for vm in state.visible_vms() if spec.name in vm.spec.devices)
    return DeviceClass(spec=spec, total=total, free=free, vms=tuple(vms), revision=record.revision)


def class_warnings(state: ClusterState, spec: DeviceClassSpec) -> Iterator[str]:
    """Yield warnings if a class names unknown nodes, or has no, further or shared devices."""
    groups = [
        (node, group)
        for node in sorted(state.devices)
        for group in inventory.usable_groups(state, node)
        if spec.selects(node, group)
    ]
    if not groups:
        yield f"the class has no usable {spec.bus.upper()} device: see 'blixard device list'"
    named_nodes = {address.partition("/")[0] for address in spec.addresses}
    for node in sorted(named_nodes.difference(state.nodes)):
        yield f"the class has an address on {node}, which is not a node of this cluster"
    for name, record in visible_classes(state).items():
        if name != spec.name and any(record.spec.selects(node, group) for node, group in groups):
            yield (
                f"the class shares devices with class {name}, so the VMs and tenants of either "
                "class can get those devices: see 'blixard device list'"
            )
    if others := [
        f"{node}/{device.address} ({device.id})"
        for node, group in groups
        for device in group
        if not spec.selects(node, (device,))
    ]:
        yield (
            "a VM gets a whole IOMMU group or graphics card, so the class also includes "
            + ", ".join(others)
        )


def node_devices(state: ClusterState, node: str) -> Iterator[NodeDevice]:
    """Yield the devices of a node. A tenant sees only the devices of its own VMs."""
    classes = visible_classes(state)
    holders = {
        device.identity: vm.name
        for vm, group in inventory.held_groups(state, node)
        if state.vm(vm.name) is not None
        for device in group
    }
    for group in inventory.groups_on(state, node):
        names = tuple(name for name, record in classes.items() if record.spec.selects(node, group))
        for device in group:
            holder = holders.get(device.identity, "")
            if holder or not isinstance(state, ScopedState):
                shown = replace(device, blocker=device.blocker or inventory.group_blocker(group))
                yield NodeDevice(node=node, device=shown, classes=names, vm=holder)
