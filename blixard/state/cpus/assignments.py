"""The rule that assigns dedicated cores to VMs, and keeps their CPU settings in force.

The rule runs after every command, for the VMs that the command has changed. It is the only writer
of `VmRecord.cores`, so no way of creating or moving a VM can give one core to two VMs.

A request for cores is refused if the node lacks them. A command that must succeed, such as the
removal of a node, leaves the VM without cores, and such a VM does not start.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.cpu import CoreAssignment
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.cpus import ReportCpuTopology
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, PowerAction
from blixard.model.vm_recovery import RecoverVm
from blixard.state.cluster import ClusterState
from blixard.state.cpus import allocation, inventory
from blixard.state.cpus.requirements import FIELD, shortage
from blixard.state.cpus.reservation import takes_reserve
from blixard.state.indexes import node_load
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table


def update(before: ClusterState, after: ClusterState, command: c.Command) -> ClusterState:
    """Return the state `after` a command, with the assignments brought up to date.

    :raises Refused: if the command asks for cores that the VM cannot have.
    """
    for uuid in _affected_vms(before, after, command):
        old = before.vms.get(uuid)
        _check_request(after, old, after.vms[uuid], command.body)
        after = assign(after, uuid, old)
    return after


def _affected_vms(before: ClusterState, after: ClusterState, command: c.Command) -> list[str]:
    if isinstance(command.body, ReportCpuTopology):
        residents = (vm.uuid for vm in after.vms_on(command.proposer) if vm.spec.dedicated_cpus)
        return sorted({*residents, *after.core_users_by_node.get(command.proposer, ())})
    written = after.vm_writes.changed_between(before.vms, after.vms)
    vms = filter(None, map(after.vms.get, after.vms if written is None else written))
    # Compare the records, because the history of writes differs between nodes.
    return sorted({vm.uuid for vm in vms if _is_tuned(vm) and vm != before.vms.get(vm.uuid)})


def _is_tuned(vm: VmRecord) -> bool:
    return bool(vm.cores or vm.spec.dedicated_cpus or vm.spec.cpu_weight or vm.spec.cpu_limit)


def _check_request(state: ClusterState, old: VmRecord | None, vm: VmRecord, body: c.Body) -> None:
    """Check a caller's command. After a CONFLICT, the scheduler looks for another node."""
    node = vm.clone_target or vm.node
    match body:
        case c.CreateVm() | c.ImportVm():
            _refuse(Code.CONFLICT, shortage(state, vm, node))
        case c.BeginMigration():
            _refuse(Code.CONFLICT, shortage(state, vm, body.operation.target))
        case RecoverVm() if vm.power is Power.RUNNING:
            _refuse(Code.CONFLICT, shortage(state, vm, vm.node, is_failover=True))
        case c.ChangeVm() if old is not None and body.again is not True:
            boots = body.power is Power.RUNNING and (
                body.action is PowerAction.RESTART or not node_load.is_on(old, state.operations)
            )
            is_resized = allocation.demand(vm) != allocation.demand(old)
            if boots or is_resized or not old.spec.dedicated_cpus:
                _refuse(Code.FAILED_PRECONDITION, shortage(state, vm, node))


def _refuse(code: Code, reason: str) -> None:
    if reason:
        raise Refused(code, reason, field=FIELD)


def assign(state: ClusterState, uuid: str, old: VmRecord | None) -> ClusterState:
    """Return the state in which a VM holds the cores that it needs and can get.

    :param old: the VM's record before the current command or planning step.
    """
    vm = state.vms[uuid]
    if not _is_tuned(vm):
        return state
    has_moved = old is not None and old.node != vm.node
    # A migration can end on either of its nodes.
    destination = node_load.clone_destination(vm, state.operations)
    nodes = {destination} if vm.clone_target else {vm.node, destination}
    found = (_cores_on(state, vm, node, may_use_reserve=has_moved) for node in sorted(nodes))
    new = replace(vm, cores=(vm.spec.dedicated_cpus and tuple(filter(None, found))) or UNSET)
    # A guest arrives without its weight, and with its limit divided among its vCPUs. The new
    # revision makes the node apply both again.
    if old is not None and (has_moved or new.cores_on(vm.node) != old.cores_on(vm.node)):
        revision = vm.config_revision + 1
        new = replace(new, config_revision=revision, reboot_revision=vm.needs_boot_of)
    return state if new == vm else vm_table.put(state, new)


def _cores_on(
    state: ClusterState, vm: VmRecord, node: str, *, may_use_reserve: bool
) -> CoreAssignment | None:
    free, held = inventory.free_cores(state, node, except_vm=vm.uuid), vm.cores_on(node)
    found = None if vm.deleting else allocation.allocate(state, vm, node, free)
    if found and (may_use_reserve or not takes_reserve(state, vm, found)):
        return found
    return held if held and allocation.is_free(held, free) else None
