"""Provides the planning code that all multi-VM operations share. Pure.

These operations are a drain, the return of VMs after a drain, and a rebalance. A VM's home is the
node that the VM returns to after a drain.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec import UNSET, UnsetType

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    PlannedWay,
    PlanRecord,
    StepRecord,
    StepState,
    Unmovable,
)
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import taken
from blixard.model.syntax.sizes import format_bytes, format_mib
from blixard.model.volume import MIB
from blixard.scheduler.migration import vhost
from blixard.scheduler.migration.plan import MigrationRequest, choose_target, plan_migration
from blixard.scheduler.placement.filters import FORBIDDEN_BY_POLICY
from blixard.scheduler.placement.onto_replica import uses_replica
from blixard.scheduler.what_if import PLANNED_OPERATION_ID, with_vm_on
from blixard.state.cluster import ClusterState
from blixard.state.placement.capacity import pool_space_blocker, unreserved_memory_mib
from blixard.state.placement.cordons import is_on
from blixard.state.pools.disks import copied_share

CONCURRENCY_MAX = 1000
"""Upper limit for a plan's concurrent migrations. Each node also applies its own limit."""
ITEMS_SHOWN = 10
"""Maximum number of items that a message lists by name. Further items are only counted."""


class VmMeasurement(NamedTuple):
    """Facts that a VM's node reports about the VM.

    `bytes` is the disk usage. `live_blocker` is the reason why live migration is impossible, or ''
    if it is possible. `changed_bytes` has an entry for each node with a usable replica of the VM:
    the size of the changed blocks that a migration to that node would send.
    """

    bytes: int = 0
    live_blocker: str = ""
    changed_bytes: Mapping[str, int] = {}
    vhost_features: int = 0

    def bytes_to(self, node: str) -> int:
        """Return the bytes of the disks that a migration to `node` sends."""
        return self.changed_bytes.get(node, self.bytes)


class BatchPlan(NamedTuple):
    """The command that starts a plan (None: nothing to do), and the plan's warnings.

    The operation in the command has no ID yet. `notes` are the effects that need no attention.
    """

    body: c.BeginPlan | c.CordonNode | c.UncordonNode | None
    warnings: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class BatchOptions:
    """Constraints and inputs for a multi-VM plan.

    `measurements` is keyed by VM UUID and omits VMs whose node did not respond. `excluded_nodes` is
    also keyed by VM UUID. It has the target nodes that policies do not allow the caller to use.
    `explain` requests an explanation for each rejected node, which is slow for many VMs in a large
    cluster.
    """

    concurrency: int = CONCURRENCY_MAX
    deadline_age_ms: int = 0
    force: bool = False
    measurements: Mapping[str, VmMeasurement] = field(default_factory=dict)
    excluded_nodes: Mapping[str, frozenset[str]] = field(default_factory=dict)
    explain: bool = False


def check_node(state: ClusterState, node: str) -> None:
    """Raise BlixardError if the node does not exist, or is a witness (a voter that runs no VMs)."""
    if node in state.members and state.members[node].is_witness:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{node} is a witness and has no VMs: it needs no drain before maintenance",
            field="name",
            reason=Reason.WITNESS,
        )
    if node not in state.nodes:
        known = ", ".join(sorted(state.nodes))
        raise BlixardError(
            Code.NOT_FOUND, f"there is no node {node} (nodes: {known})", field="name"
        )


def hardest_first_key(vm: VmRecord) -> tuple[int, bool, str]:
    """Return a sort key that puts the VMs with the most memory first.

    Among VMs of equal size, those without a home node come first.
    """
    return -taken(vm).memory_mib, vm.home is not UNSET, vm.name


def plan_migration_step(
    state: ClusterState, vm: VmRecord, target: str, options: BatchOptions
) -> tuple[StepRecord, ClusterState]:
    """Return a VM's migration step and the resulting state.

    :raises BlixardError: if the VM cannot migrate.
    """
    measured = options.measurements.get(vm.uuid, VmMeasurement())
    excluded = _excluded_nodes(state, vm, options, measured)
    if target in excluded:
        why = f"VM {vm.name} cannot migrate to node {target}: {excluded[target]}"
        raise BlixardError(Code.FAILED_PRECONDITION, why)
    request = MigrationRequest(
        vm=vm.name,
        target=target,
        force=options.force,
        excluded_nodes=excluded,
        # With a fixed target, ignore affinity to the plan's other VMs. VMs that must stay together
        # migrate one at a time, so their affinity rule would block the first migration.
        parent_operation=PLANNED_OPERATION_ID if target else "",
    )
    migration = plan_migration(state, request).operation
    if migration.way is MigrationWay.LIVE and measured.live_blocker:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} cannot be live-migrated: {measured.live_blocker}",
        )
    others = (
        () if target or not options.explain else _rejection_notes(state, vm, migration, excluded)
    )
    step = StepRecord(
        vm=vm.uuid,
        name=vm.name,
        way=PlannedWay(migration.way.value),
        target=migration.target,
        reason="; ".join((_target_reason(state, vm, migration.target), *migration.notes, *others)),
        barred=tuple(sorted(options.excluded_nodes.get(vm.uuid, ()))) or UNSET,
        bytes=migration_bytes(vm, migration.target, options),
    )
    disk_bytes = measured.bytes_to(migration.target)
    return step, with_vm_on(state, vm, migration.target, disk_bytes=disk_bytes)


def _excluded_nodes(
    state: ClusterState, vm: VmRecord, options: BatchOptions, measured: VmMeasurement
) -> Mapping[str, str]:
    """Return the nodes excluded by policy or by the measurement, with the reasons.

    The migration planner cannot exclude these nodes itself, because it sees only the cluster state.
    The caller's policy results and the measured sizes are not in that state.
    """
    excluded = dict.fromkeys(options.excluded_nodes.get(vm.uuid, ()), FORBIDDEN_BY_POLICY)
    if measured.vhost_features:
        excluded |= vhost.incompatible_nodes(state, measured.vhost_features)
    per_mille = state.placement_rules.free_disk_per_mille
    for node, disk_space in state.rooms.items() if measured.bytes else ():
        disk_bytes = copied_share(state, vm, "", measured.bytes_to(node))
        free_mib = max(0, disk_space.free_mib - disk_space.disk_mib * per_mille // 1000)
        if free_mib * MIB < disk_bytes:
            excluded[node] = (
                f"the node has {format_mib(free_mib)} of disk space available, and the VM needs "
                f"{format_bytes(disk_bytes)}"
            )
        elif reason := pool_space_blocker(state, node, vm, measured.bytes_to(node)):
            excluded[node] = reason
    return excluded


def migration_bytes(vm: VmRecord, target: str, options: BatchOptions) -> int | UnsetType:
    """Return the bytes that a migration copies: of the disks, and of an active guest's memory."""
    measured = options.measurements.get(vm.uuid)
    if measured is None:
        return UNSET
    return measured.bytes_to(target) + (taken(vm).memory_mib * MIB if is_on(vm) else 0)


def _target_reason(state: ClusterState, vm: VmRecord, node: str) -> str:
    if vm.home == node:
        return "home node, onto its replica" if uses_replica(state, vm, node) else "home node"
    if uses_replica(state, vm, node):
        return "onto its replica"
    return f"{format_mib(unreserved_memory_mib(state, node))} of memory free on the target"


def _rejection_notes(
    state: ClusterState, vm: VmRecord, migration: OperationRecord, excluded_nodes: Mapping[str, str]
) -> Iterator[str]:
    """Yield the reasons why other nodes were rejected for a VM."""
    chosen = choose_target(state, vm, migration.way, excluded_nodes=excluded_nodes, explain=True)
    for node, error in list(chosen.refusals.items())[:ITEMS_SHOWN]:
        yield f"rejected {node}: {error.message}"


def unmovable_step(vm: VmRecord, unmovable: Unmovable, reason: str) -> StepRecord:
    """Return the step for a VM that cannot migrate: shut it down or leave it."""
    if unmovable is Unmovable.SHUT_DOWN and is_on(vm):
        return StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.SHUT_DOWN, reason=reason)
    leave = PlannedWay.LEAVE
    return StepRecord(vm=vm.uuid, name=vm.name, way=leave, reason=reason, state=StepState.DONE)


def build_operation(
    kind: OperationKind,
    steps: list[StepRecord],
    options: BatchOptions,
    unmovable: Unmovable = Unmovable.LEAVE,
) -> OperationRecord:
    return OperationRecord(
        id="",
        kind=kind,
        vm="",
        name="",
        source="",
        target="",
        way=MigrationWay.LIVE,
        plan=PlanRecord(
            steps=tuple(steps),
            at_once=options.concurrency,
            unmovable=unmovable,
            deadline_age_ms=options.deadline_age_ms,
            force=options.force,
        ),
    )
