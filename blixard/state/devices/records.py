"""Rules for device classes, and for the nodes' reports of their devices."""

from __future__ import annotations

from msgspec.structs import asdict, replace

from blixard.model.device import DeviceClassSpec
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.devices import (
    DeviceClassRecord,
    DropDeviceClass,
    PutDeviceClass,
    ReportDevices,
)
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.devices import inventory
from blixard.state.outcome import Refused, describe_users

RuleResult = tuple[ClusterState, str]


def report(state: ClusterState, command: c.Command, body: ReportDevices) -> RuleResult:
    """Record the devices of the proposing node."""
    node, table = command.proposer, state.devices
    if node not in state.nodes:
        raise Refused(Code.NOT_FOUND, f"there is no node {node}", field="node")
    table = table.insert(node, body.devices) if body.devices else table.discard(node)
    return replace(state, devices=table), node


def put(state: ClusterState, command: c.Command, body: PutDeviceClass) -> RuleResult:
    """Create or change a class."""
    spec, old = body.spec, state.device_classes.get(body.spec.name)
    if body.expect_revision != (0 if old is None else old.revision):
        raise Refused(Code.CONFLICT, f"device class {spec.name} was changed concurrently")
    for entry in spec.addresses:
        if old is None or entry not in old.spec.addresses:
            _check_address(state, spec, entry)
    for vm in _users(state, spec.name):
        _check_keeps_devices(state, spec, vm)
    record = DeviceClassRecord(spec=spec, revision=body.expect_revision + 1)
    return replace(state, device_classes=state.device_classes.insert(spec.name, record)), spec.name


def drop(state: ClusterState, command: c.Command, body: DropDeviceClass) -> RuleResult:
    """Delete a class that no VM asks for."""
    if body.name not in state.device_classes:
        raise Refused(Code.NOT_FOUND, f"there is no device class {body.name}", field="name")
    if users := [vm.name for vm in _users(state, body.name)]:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"device class {body.name} is in use by {describe_users(users, command.level)}: remove "
            "the devices from the VMs first",
            field="name",
        )
    return replace(state, device_classes=state.device_classes.remove(body.name)), body.name


def put_audit_fields(
    before: ClusterState, command: c.Command, body: PutDeviceClass
) -> tuple[str, ...]:
    """Return the fields that changed, with their new values."""
    old = before.device_classes.get(body.spec.name)
    old_values = asdict(DeviceClassSpec(name=body.spec.name) if old is None else old.spec)
    changes = (
        f"{name}={','.join(value) if isinstance(value, tuple) else value}"
        for name, value in asdict(body.spec).items()
        if value != old_values[name]
    )
    return ("created", *changes) if old is None else tuple(changes)


def _users(state: ClusterState, name: str) -> list[VmRecord]:
    users = (vm for vm in state.vms.values() if name in vm.spec.devices)
    return sorted(users, key=lambda vm: vm.name)


def _check_address(state: ClusterState, spec: DeviceClassSpec, entry: str) -> None:
    """Refuse the address of a device that the host needs. A device may still be absent."""
    node, only_entry = entry.partition("/")[0], replace(spec, addresses=(entry,))
    groups = (
        group for group in inventory.groups_on(state, node) if only_entry.selects(node, group)
    )
    reasons = list(map(inventory.group_blocker, groups))
    if reasons and all(reasons):
        message = f"no guest may have the device {entry}: {reasons[0]}"
        raise Refused(Code.FAILED_PRECONDITION, message, field="spec.addresses")


def _check_keeps_devices(state: ClusterState, spec: DeviceClassSpec, vm: VmRecord) -> None:
    """Refuse to take a device from a VM. A vanished device may go, so that it can be replaced."""
    for held in vm.devices or ():
        if held.device_class != spec.name:
            continue
        exists = inventory.is_among(held.devices, inventory.usable_groups(state, held.node))
        if not spec.admits(vm.owner) or (exists and not spec.selects(held.node, held.devices)):
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"VM {vm.name} of tenant {vm.owner} would lose its device "
                f"{held.node}/{held.devices[0].address}: remove the device from the VM first",
                field="spec" if spec.admits(vm.owner) else "spec.tenants",
            )
