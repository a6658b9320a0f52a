"""Explains why a VM cannot have its devices, and what a VM with devices cannot do."""

from __future__ import annotations

from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.devices import inventory, locked_memory
from blixard.state.devices.allocation import allocate, bypasses_filters, missing_classes
from blixard.state.devices.reservation import takes_reserve

FIELD = "spec.devices"
_BYPASS = (
    "a network device of class {name} would bypass the VM's security groups and network rate "
    "limit: remove those settings, or remove the device and stop the VM"
)


def class_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return which class of a VM is missing, or ''. Another tenant's class counts as missing."""
    for name in vm.spec.devices:
        record = state.device_classes.get(name)
        if record is None or not record.spec.admits(vm.owner):
            return (
                f"there is no device class {name} for tenant {vm.owner}: see 'blixard device-class "
                "list'"
            )
    return ""


def settings_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return which setting of a VM cannot work with its devices, or ''."""
    if vm.spec.most_memory_mib > vm.spec.memory_mib and locked_memory.asks_for_pci(state, vm):
        return (
            "a guest with a PCI device locks all of its memory, and cannot be resized while it "
            "runs: set the maximum memory to 0"
        )
    bypassing = (held for held in vm.held_devices if bypasses_filters(vm, held.devices))
    return next((_BYPASS.format(name=held.device_class) for held in bypassing), "")


def node_blocker(state: ClusterState, vm: VmRecord, node: str, *, is_failover: bool = False) -> str:
    """Return why a node lacks the devices of a VM, or the memory that they lock, or ''."""
    if not vm.spec.devices:
        return ""
    reason = shortage(state, vm, node, is_failover=is_failover)
    return reason or locked_memory.memory_blocker(state, vm, node)


def shortage(state: ClusterState, vm: VmRecord, node: str, *, is_failover: bool = False) -> str:
    """Return why a node cannot provide the devices of a VM, or ''."""
    if not vm.spec.devices:
        return ""
    if reason := class_blocker(state, vm):
        return reason
    assignments = allocate(state, vm, node)
    if missing := missing_classes(vm, assignments):
        return _describe_missing(state, vm, node, missing[0])
    if not is_failover and takes_reserve(state, vm, node, assignments):
        return (
            f"the free devices of node {node} that VM {vm.name} needs are reserved for the "
            "failover of a VM with high availability"
        )
    return ""


def _describe_missing(state: ClusterState, vm: VmRecord, node: str, name: str) -> str:
    spec = state.device_classes[name].spec
    groups = [group for group in inventory.groups_on(state, node) if spec.selects(node, group)]
    if not groups:
        return f"node {node} has no device of class {name}"
    if all(map(inventory.group_blocker, groups)):
        reason = inventory.group_blocker(groups[0])
        return f"node {node} has no usable device of class {name} ({reason})"
    if all(bypasses_filters(vm, group) for group in groups):
        return _BYPASS.format(name=name)
    return f"node {node} has no free device of class {name} (a stopped VM keeps its devices)"


def live_migration_blocker(vm: VmRecord, *, is_paused: bool = False) -> str:
    """Return why the devices of a VM prevent its live migration, or ''."""
    if not vm.has_devices:
        return ""
    resume = f"'blixard vm resume {vm.name}' and " if is_paused else ""
    return (
        f"VM {vm.name} has host devices, so its guest must stop to leave node {vm.node}: run "
        f"{resume}'blixard vm migrate {vm.name} --offline'"
    )


def start_blocker(vm: VmRecord) -> str:
    """Return which device has not been assigned to a VM, or ''."""
    if not (missing := missing_classes(vm, vm.devices_on(vm.node))):
        return ""
    return (
        f"VM {vm.name} has no device of class {missing[0]} on node {vm.node}: provide one, or "
        "remove the class from the VM's devices"
    )
