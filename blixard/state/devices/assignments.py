"""The rule that assigns host devices to VMs.

The rule runs after every command, for the VMs that the command has changed. It is the only writer
of `VmRecord.devices`, so no way of creating or moving a VM can give one device to two VMs.

A request for devices is refused if the node lacks them. A command that must succeed, such as the
removal of a node, leaves the VM without assignments, and such a VM does not start.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.operation import MigrationWay
from blixard.model.replicated import commands as c
from blixard.model.replicated.catch_up import CatchUp
from blixard.model.replicated.devices import PutDeviceClass, ReleasingDevices, ReportDevices
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, PowerAction
from blixard.model.vm_recovery import RecoverVm
from blixard.state.cluster import ClusterState
from blixard.state.devices import allocation, inventory, locked_memory, requirements
from blixard.state.devices.allocation import Assignments
from blixard.state.devices.requirements import FIELD
from blixard.state.devices.reservation import takes_reserve
from blixard.state.indexes import node_load
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table


def update(before: ClusterState, after: ClusterState, command: c.Command) -> ClusterState:
    """Return the state `after` a command, with the assignments brought up to date.

    :raises Refused: if the command asks for devices that the VM cannot have.
    """
    uuids = _affected_vms(before, after, command)
    # A described record names the devices that its running guest really has.
    for uuid in () if isinstance(command.body, CatchUp) else uuids:
        after = _with_previous_holdings(after, after.vms[uuid], before.vms.get(uuid))
    for uuid in uuids:
        old = before.vms.get(uuid)
        _check_request(before, after, after.vms[uuid], command.body)
        after = assign(after, uuid, old)
    return after


def _affected_vms(before: ClusterState, after: ClusterState, command: c.Command) -> list[str]:
    if isinstance(command.body, ReportDevices):
        return [vm.uuid for vm in inventory.device_users(after, command.proposer)]
    if isinstance(command.body, PutDeviceClass):
        return sorted(vm.uuid for vm in after.vms.values() if vm.has_devices)
    written = after.vm_writes.changed_between(before.vms, after.vms)
    affected = set()
    for uuid in after.vms if written is None else written:
        old, new = before.vms.get(uuid), after.vms.get(uuid)
        # Compare the records, because the history of writes differs between nodes.
        if new and (new.has_devices or (old and old.has_devices)) and new != old:
            affected.add(uuid)
    return sorted(affected)


def _with_previous_holdings(
    state: ClusterState, vm: VmRecord, old: VmRecord | None
) -> ClusterState:
    """Discard the assignments of a record that was copied, such as that of a deleted VM."""
    corrected = replace(
        vm,
        devices=old.devices if old else UNSET,
        releasing_devices=old.releasing_devices if old else UNSET,
    )
    return state if corrected == vm else vm_table.put(state, corrected)


def _check_request(before: ClusterState, state: ClusterState, vm: VmRecord, body: c.Body) -> None:
    """Check a caller's command. After a CONFLICT, the scheduler looks for another node."""
    match body:
        case c.CreateVm() | c.ImportVm():
            _refuse(Code.NOT_FOUND, requirements.class_blocker(state, vm))
            _refuse(Code.FAILED_PRECONDITION, requirements.settings_blocker(state, vm))
            _refuse(Code.CONFLICT, requirements.node_blocker(state, vm, vm.clone_target or vm.node))
        case c.BeginMigration():
            if body.operation.way is MigrationWay.LIVE:
                _refuse(Code.FAILED_PRECONDITION, requirements.live_migration_blocker(vm))
            _refuse(Code.CONFLICT, requirements.node_blocker(state, vm, body.operation.target))
        case RecoverVm() if vm.power is Power.RUNNING:
            _refuse(Code.CONFLICT, requirements.node_blocker(state, vm, vm.node, is_failover=True))
        case c.ChangeVm() if body.again is not True:
            _check_change(state, before.vms[vm.uuid], vm, body)


def _check_change(state: ClusterState, old: VmRecord, vm: VmRecord, body: c.ChangeVm) -> None:
    node = vm.clone_target or vm.node
    adds_devices = bool(Counter(vm.spec.devices) - Counter(old.spec.devices))
    if adds_devices or vm.owner != old.owner:
        _refuse(Code.NOT_FOUND, requirements.class_blocker(state, vm))
    if vm.spec != old.spec:
        # A guest that is off gives up the removed devices with this command.
        kept = tuple(held for held in vm.devices or () if held.device_class in vm.spec.devices)
        changed = replace(vm, devices=kept) if _is_off(state, old) else vm
        _refuse(Code.FAILED_PRECONDITION, requirements.settings_blocker(state, changed))
    boots = body.power is Power.RUNNING and (
        body.action is PowerAction.RESTART or not node_load.is_on(old, state.operations)
    )
    if adds_devices or boots:
        _refuse(Code.FAILED_PRECONDITION, requirements.shortage(state, vm, node))
    if locked_memory.locked_mib(state, vm) > locked_memory.locked_mib(state, old):
        _refuse(Code.RESOURCE_EXHAUSTED, locked_memory.memory_blocker(state, vm, node))


def _refuse(code: Code, reason: str) -> None:
    if reason:
        raise Refused(code, reason, field=FIELD)


def assign(state: ClusterState, uuid: str, old: VmRecord | None) -> ClusterState:
    """Return the state in which a VM holds the devices that it needs and can get.

    :param old: the VM's record before the current command or planning step.
    """
    vm = state.vms[uuid]
    if not vm.has_devices:
        return state
    has_moved = old is not None and old.node != vm.node
    devices = tuple(
        assignment
        for node in sorted(_nodes_of(state, vm))
        for assignment in _assignments_on(state, vm, node, may_use_reserve=has_moved)
    )
    new = replace(vm, devices=devices or UNSET)
    if old is not None:
        revision = vm.config_revision + 1
        if _definition(new, vm.node) != _definition(old, vm.node):
            new = replace(new, config_revision=revision, reboot_revision=UNSET)
            new = _with_extended_history(old, new)
        elif has_moved:
            # The target of a migration has defined the domain with its own devices. Snapshots
            # still name the devices of the source, so their definitions must count as outdated.
            new = replace(new, config_revision=revision, reboot_revision=vm.needs_boot_of)
        new = replace(new, releasing_devices=_releasing(state, old, new))
    return state if new == vm else vm_table.put(state, new)


def _with_extended_history(old: VmRecord, new: VmRecord) -> VmRecord:
    """Count the revision for new assignments as part of the change of the VM's device classes."""
    if not new.former_settings or new.spec.devices == old.spec.devices:
        return new
    *earlier, last = new.former_settings
    if last.until != new.config_revision - 1:
        return new
    return replace(new, former_settings=(*earlier, replace(last, until=new.config_revision)))


def _nodes_of(state: ClusterState, vm: VmRecord) -> Collection[str]:
    """Return the nodes on which a VM needs devices. A migration can end on either of its nodes."""
    destination = node_load.clone_destination(vm, state.operations)
    return {destination} if vm.clone_target else {vm.node, destination}


def _definition(vm: VmRecord, node: str) -> list[object]:
    """Return what the definition of the VM's domain on a node says about devices."""
    return [(inventory.identities(held.devices), held.mac) for held in vm.devices_on(node)]


def _assignments_on(
    state: ClusterState, vm: VmRecord, node: str, *, may_use_reserve: bool
) -> Assignments:
    current = vm.devices_on(node)
    allowed = [
        held
        for held in current
        if allocation.may_use(state, vm, node, held.device_class, held.devices)
    ]
    is_complete = sorted(held.device_class for held in allowed) == sorted(vm.spec.devices)
    # Replace a vanished device only for a start, because the device may return until then.
    is_starting = vm.power is Power.RUNNING and not vm.settled and vm.moving is UNSET
    if vm.deleting or (is_complete and len(allowed) == len(current) and not is_starting):
        return current
    found = allocation.allocate(state, vm, node)
    if not may_use_reserve and takes_reserve(state, vm, node, found):
        own = [held.devices for held in current]
        found = tuple(held for held in found if inventory.is_among(held.devices, own))
    choices = [(held.device_class, held.devices) for held in found]
    missing = allocation.missing_classes(vm, found)
    taken = {device.identity for held in found for device in held.devices}
    for held in allowed:
        if held.device_class in missing and taken.isdisjoint(inventory.identities(held.devices)):
            missing.remove(held.device_class)
            choices.append((held.device_class, held.devices))
    return allocation.as_assignments(vm, node, choices)


def _releasing(state: ClusterState, old: VmRecord, new: VmRecord) -> ReleasingDevices | UnsetType:
    """Return the devices that the guest may still use, although they are no longer assigned."""
    if old.node != new.node or _is_off(state, old) or _is_off(state, new):
        return UNSET
    assigned = [held.devices for held in new.devices_on(new.node)]

    def unassigned(candidates: Assignments) -> Assignments:
        return tuple(held for held in candidates if not inventory.is_among(held.devices, assigned))

    removed, revision = unassigned(old.devices_on(old.node)), new.config_revision
    earlier = old.releasing_devices
    if earlier is not UNSET and new.report.boot_revision < earlier.config_revision:
        revision = revision if removed else earlier.config_revision
        removed += unassigned(earlier.assignments)
    return ReleasingDevices(assignments=removed, config_revision=revision) if removed else UNSET


def _is_off(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the guest is off, and its node cannot be in the middle of starting it."""
    return vm.settled and not vm.report.boot_revision and not node_load.is_on(vm, state.operations)
