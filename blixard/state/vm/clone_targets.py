"""Rules for a new clone that has yet to migrate from its source's node to its own node."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.placement import affinity
from blixard.state.tables import vms as vm_table


def with_checked_target(state: ClusterState, command: c.Command, vm: VmRecord) -> VmRecord:
    """Return the record of a new VM, without a target if the VM is already on that node.

    :raises Refused: CONFLICT if a concurrent change has ruled the target out.
    """
    if vm.clone_target is UNSET:
        return vm
    if vm.clone_target not in state.nodes:
        raise Refused(Code.CONFLICT, f"node {vm.clone_target} is not a member")
    affinity.check(state, command, vm, vm.clone_target)
    return replace(vm, clone_target=UNSET) if vm.clone_target == vm.node else vm


def as_placed(vm: VmRecord) -> VmRecord:
    """Return the record of a VM that stays on its node, and repeat a start that was deferred."""
    if vm.clone_target is UNSET:
        return vm
    vm = replace(vm, clone_target=UNSET)
    if vm.power is not Power.RUNNING or vm.reverting_to is not None:
        return vm
    return replace(vm, power_generation=vm.power_generation + 1, action=UNSET)


def unplaced_clones(state: ClusterState) -> list[VmRecord]:
    """Return the VMs that have a target, without scanning all VMs."""
    incoming = (state.vms.get(uuid) for load in state.loads.values() for uuid in load.incoming)
    return [vm for vm in incoming if vm is not None and vm.clone_target]


def without_node(state: ClusterState, node: str) -> ClusterState:
    """Leave the clones of a removed target stopped, because their own node may not suit them."""
    for vm in sorted(state.vms.values(), key=lambda vm: vm.uuid):
        if vm.clone_target == node:
            stopped = replace(vm, clone_target=UNSET, power=Power.STOPPED, action=UNSET)
            state = vm_table.put(state, replace(stopped, revision=vm.revision + 1))
    return state
