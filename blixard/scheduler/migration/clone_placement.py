"""Chooses the node on which a clone starts, and plans the clone's migration to that node. Pure.

Only the source's node can copy the disks, so every clone is created there.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.ha import HaMode
from blixard.model.operation import MigrationWay
from blixard.model.placement import NodeVerdict, PlacementSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.tenant import stored
from blixard.model.vm import Power, VmState
from blixard.scheduler.migration.plan import MigrationRequest, migration_objections, plan_migration
from blixard.scheduler.placement import filters
from blixard.scheduler.placement.scores import soft_affinity_counts
from blixard.scheduler.vm import disk_options, ha_checks
from blixard.scheduler.vm.update import DesiredVm, VmPlan
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState
from blixard.state.indexes import vms_by_node
from blixard.state.placement.capacity import capacity_blocker
from blixard.state.vm.clone_targets import unplaced_clones


def place_clone(state: ClusterState, desired: DesiredVm, creation: VmPlan) -> VmPlan:
    """Return the plan of a clone's creation, with the node on which the clone starts.

    :raises BlixardError: if no node can take the clone.
    """
    body, source = creation.body, state.vm(desired.clone_of)
    assert isinstance(body, c.CreateVm)
    assert source is not None
    clone = replace(body.vm, tenant=stored(desired.tenant or source.owner))
    only_disks = replace(clone.spec, placement=PlacementSpec(), devices=(), dedicated_cpus=False)
    filters.check_new_vm(state, replace(clone, spec=only_disks, power=Power.STOPPED), clone.node)
    node, verdicts = _choose_target(state, desired, clone)
    actions = list(creation.actions)
    if node != clone.node:
        actions.insert(len(actions) - actions.count("start"), f"migrate to {node}")
    body = replace(body, vm=replace(body.vm, clone_target=node))
    return replace(creation, body=body, actions=tuple(actions), nodes=verdicts)


def _choose_target(
    state: ClusterState, desired: DesiredVm, clone: VmRecord
) -> tuple[str, tuple[NodeVerdict, ...]]:
    check_node = partial(_check_target, state, clone)
    for node in _first_choices(state, desired, clone):
        with suppress(BlixardError):
            check_node(node)
            return node, ()
    state, draft = _with_clones_on_targets(state), replace(clone, node="")
    choice = filters.choose_node(
        state,
        draft,
        check_node,
        preferred_node=clone.node,
        excluded_nodes=desired.excluded_nodes - {clone.node},
        explain=desired.explain,
    )
    if not choice.node:
        raise filters.no_node_error(state, draft, choice.refusals, field="spec")
    return choice.node, filters.node_verdicts(state, draft, choice) if desired.explain else ()


def _first_choices(state: ClusterState, desired: DesiredVm, clone: VmRecord) -> Iterator[str]:
    """Yield the clone's home node, and its source's node if leaving would copy the disks again."""
    if desired.on_node:
        yield desired.on_node
    if not clone.location.is_shared:
        costs = soft_affinity_counts(state, clone)
        if all(costs.get(clone.node, 0) <= costs.get(node, 0) for node in state.nodes):
            yield clone.node


def _with_clones_on_targets(state: ClusterState) -> ClusterState:
    """Return the state in which the strategy `spread` counts earlier clones on their targets."""
    index = state.vms_by_node
    for vm in unplaced_clones(state):
        on_target = replace(vm, node=vm.clone_target)
        index = vms_by_node.with_vm(vms_by_node.without_vm(index, vm), on_target)
    return replace(state, vms_by_node=index)


def _check_target(state: ClusterState, clone: VmRecord, node: str) -> None:
    filters.check_new_vm(state, clone, node)
    if node == clone.node:
        return
    if clone.spec.ha is HaMode.RESTART:
        ha_checks.check_cluster(state, node)
    disk_options.check_pools(state, clone.spec, node=node, tenant="")
    # The copied volumes have no records yet, and will be in the pool of the root disk.
    disks = tuple(disk for disk in clone.spec.disks if disk.volume in state.volumes)
    copied = replace(
        clone,
        spec=replace(clone.spec, disks=disks),
        clone_of=UNSET,
        clone_target=node,
        report=VmReport(state=VmState.STOPPED, power_generation=clone.power_generation),
    )
    if reason := _migration_blocker(state, copied, node):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="on_node")


def _migration_blocker(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Return why a clone cannot migrate, or ''. As for a new VM, only enforced capacity counts."""
    shortage = capacity_blocker(state, node, vm)
    objections = migration_objections(state, vm, node, MigrationWay.OFFLINE)
    return next((o.reason for o in objections if o.is_hard or o.reason != shortage), "")


def _due_target(vm: VmRecord) -> str:
    """Return the target of a clone that is ready to migrate, or ''."""
    if not vm.clone_target:
        return ""
    is_idle = vm.settled and not vm_activities.has_effect(vm, Effect.RELOCATES, Effect.REMOVES_VM)
    return vm.clone_target if is_idle and vm.report.state is VmState.STOPPED else ""


def plan_clone_migration(state: ClusterState, vm: VmRecord) -> c.BeginMigration | None:
    """Return the migration of a clone to its target, or None if the clone must wait."""
    target = _due_target(vm)
    if not target or _migration_blocker(state, vm, target):
        return None
    return plan_migration(state, MigrationRequest(vm=vm.name, target=target, force=True))


def waiting_message(state: ClusterState, vm: VmRecord) -> str:
    """Describe why a copied clone is not migrating to its target; '' for any other VM."""
    if not (target := _due_target(vm)):
        return ""
    waiting = f"the clone is waiting to migrate to node {target}"
    attempts = [operation for operation in state.operations.values() if operation.vm == vm.uuid]
    last = max(attempts, key=lambda operation: operation.created_at_ms, default=None)
    if not (reason := _migration_blocker(state, vm, target) or (last and last.message)):
        return waiting
    return (
        f"{waiting} ({reason}): migrate the clone to another node, or keep it on node {vm.node} "
        f"with 'blixard vm update {vm.name} --home {vm.node}'"
    )
