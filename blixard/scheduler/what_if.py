"""Builds hypothetical states for planning, such as a VM on another node. Pure.

A multi-VM plan is made one VM at a time. Each step is planned on the state that results from the
previous steps.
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
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.model.volume import MIB
from blixard.state.cluster import ClusterState
from blixard.state.cpus import assignments as cpu_assignments
from blixard.state.devices import assignments as device_assignments
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import copied_share, local_pools_of
from blixard.state.tables import vms as vm_table

PLANNED_OPERATION_ID = "planned"
"""Placeholder ID of the operation being planned. No real operation has this ID."""

_SETTLED_STATES: Mapping[Power, VmState] = {
    Power.RUNNING: VmState.RUNNING,
    Power.PAUSED: VmState.PAUSED,
    Power.STOPPED: VmState.STOPPED,
}


def as_settled(vm: VmRecord) -> VmRecord:
    """Return a VM as it will be once it has reached its desired state and no operation uses it."""
    report = vm.report
    if not vm.settled or report.state is VmState.CREATING:
        state = _SETTLED_STATES[vm.power]
        report = replace(report, state=state, power_generation=vm.power_generation)
    return replace(
        vm,
        report=report,
        moving=UNSET,
        clone_of=UNSET,
        cloning=UNSET,
        clone_target=UNSET,
        live_copy=UNSET,
        detaching=UNSET,
    )


def with_copied_image(state: ClusterState, vm: VmRecord | None) -> ClusterState:
    """Return the state in which a VM's live copy has brought the base image to the VM's node."""
    if vm is None or not vm.live_copy:
        return state
    image = state.images.get(vm.image)
    if image is None or vm.node in image.holders:
        return state
    image = replace(image, holders=tuple(sorted((*image.holders, vm.node))))
    return replace(state, images=state.images.insert(image.key, image))


def with_planned_migrations(
    state: ClusterState, vms: Iterable[VmRecord], *, drained_node: str = ""
) -> ClusterState:
    """Return the state in which `vms` are about to migrate as the operation `PLANNED_OPERATION_ID`.

    In that state no clone is in progress, live copies have brought their images, and reachable
    nodes have removed the files that earlier migrations left behind.

    :param drained_node: the node to treat as cordoned.
    """
    operations, cordons = state.operations, state.cordons
    for operation in operations.values():
        remaining = tuple(node for node in operation.leftovers if unreachable_reason(state, node))
        if remaining != operation.leftovers:
            operations = operations.insert(
                operation.id, replace(operation, left_on=remaining or UNSET)
            )
    steps = tuple(StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE) for vm in vms)
    for step in steps:
        state = with_copied_image(state, state.vms.get(step.vm))
    plan = OperationRecord(
        id=PLANNED_OPERATION_ID,
        kind=OperationKind.DRAIN_NODE,
        vm="",
        name="",
        source=drained_node,
        target="",
        way=MigrationWay.LIVE,
        plan=PlanRecord(steps=steps),
    )
    if drained_node:
        cordons = cordons.insert(drained_node, CordonRecord(node=drained_node))
    operations = operations.insert(PLANNED_OPERATION_ID, plan)
    return replace(state, operations=operations, cordons=cordons, clones=HashTrieMap())


def with_vm_on(
    state: ClusterState, vm: VmRecord, node: str, *, disk_bytes: int = 0
) -> ClusterState:
    """Return the state in which the given VM record is on `node`.

    :param disk_bytes: the disk space that the VM takes on that node.
    """
    placed, volumes = replace(vm, node=node), state.volumes
    for pool in ("", *local_pools_of(state, vm)) if disk_bytes else ():
        used_mib = -(-copied_share(state, vm, pool, disk_bytes) // MIB)
        state = _with_space_used(state, node, pool, used_mib)
    for disk in vm.spec.disks:
        volumes = volumes.insert(disk.volume, replace(volumes[disk.volume], node=node))
    state = vm_table.put(replace(state, volumes=volumes), placed)
    state = cpu_assignments.assign(state, vm.uuid, vm)
    return device_assignments.assign(state, vm.uuid, vm)


def _with_space_used(state: ClusterState, node: str, pool: str, used_mib: int) -> ClusterState:
    """Return the state with less free space in a node's pool, or in its data directory for ''."""
    if not pool and (disk_space := state.rooms.get(node)) is not None:
        reduced = replace(disk_space, free_mib=max(0, disk_space.free_mib - used_mib))
        return replace(state, rooms=state.rooms.insert(node, reduced))
    record = state.pools.get(pool)
    if record is None or (report := record.reports.get(node)) is None:
        return state
    reports = record.reports | {node: replace(report, free_mib=max(0, report.free_mib - used_mib))}
    return replace(state, pools=state.pools.insert(pool, replace(record, reports=reports)))
