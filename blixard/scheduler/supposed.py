"""States that are not so yet: a VM elsewhere, or done with what it is about. Pure.

What is planned for several VMs is decided one by one, each on the state that the former ones leave.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    PlannedWay,
    PlanRecord,
    StepRecord,
)
from blixard.model.placement import CordonRecord
from blixard.model.record import VmRecord
from blixard.model.vm import Power, VmState
from blixard.model.volume import MIB
from blixard.state import vm_table
from blixard.state.cluster import ClusterState
from blixard.state.silence import why_unknown

PLAN = "planned"
"""The id, which no real one has, of what is being planned."""

_AT_REST: Mapping[Power, VmState] = {
    Power.RUNNING: VmState.RUNNING,
    Power.PAUSED: VmState.PAUSED,
    Power.STOPPED: VmState.STOPPED,
}


def at_rest(vm: VmRecord) -> VmRecord:
    """A VM as it will be once its orders are carried out, and no operation has it any more."""
    report = vm.report
    if not vm.settled or report.state is VmState.CREATING:
        state = _AT_REST[vm.power]
        report = replace(report, state=state, power_generation=vm.power_generation)
    return replace(vm, report=report, moving=UNSET, clone_of=UNSET, cloning=UNSET, detaching=UNSET)


def supposed(state: ClusterState, vms: Iterable[VmRecord], *, emptied: str = "") -> ClusterState:
    """The state in which several VMs are about to move, as the operation `PLAN`: no disk is being
    copied, and nodes that answer have removed what older moves left there.

    :param emptied: the node that is cordoned for it.
    """
    operations, cordons = state.operations, state.cordons
    for one in operations.values():
        left = tuple(node for node in one.leftovers if why_unknown(state, node))
        if left != one.leftovers:
            operations = operations.insert(one.id, replace(one, left_on=left or UNSET))
    steps = tuple(StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE) for vm in vms)
    plan = OperationRecord(
        id=PLAN,
        kind=OperationKind.DRAIN_NODE,
        vm="",
        name="",
        source=emptied,
        target="",
        way=MigrationWay.LIVE,
        plan=PlanRecord(steps=steps),
    )
    if emptied:
        cordons = cordons.insert(emptied, CordonRecord(node=emptied))
    operations = operations.insert(PLAN, plan)
    return replace(state, operations=operations, cordons=cordons, clones=HashTrieMap())


def with_vm_on(
    state: ClusterState, vm: VmRecord, node: str, *, disk_bytes: int = 0
) -> ClusterState:
    """The state in which a VM, as it is given here, is on a node.

    :param disk_bytes: what it brings there.
    """
    there, volumes = replace(vm, node=node), state.volumes
    if disk_bytes and (room := state.rooms.get(node)) is not None:
        less = replace(room, free_mib=max(0, room.free_mib - -(-disk_bytes // MIB)))
        state = replace(state, rooms=state.rooms.insert(node, less))
    for disk in vm.spec.disks:
        volumes = volumes.insert(disk.volume, replace(volumes[disk.volume], node=node))
    return vm_table.put(replace(state, volumes=volumes), there)
