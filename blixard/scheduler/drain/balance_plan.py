"""Builds the operations that rebalance the cluster. Pure.

:mod:`blixard.scheduler.drain.balance` selects migrations by allocated memory, and
:mod:`blixard.scheduler.drain.load_balance` selects migrations by measured load.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.balancing import BalancingMigration
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind
from blixard.model.replicated import commands as c
from blixard.model.requests.usage import RECENT_MINUTES
from blixard.scheduler.drain.balance import can_migrate, select_rebalance_steps
from blixard.scheduler.drain.batch import BatchOptions, BatchPlan, build_operation, migration_bytes
from blixard.scheduler.drain.load import ClusterLoad
from blixard.scheduler.drain.load_balance import select_load_steps
from blixard.scheduler.ha import migration_gap
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.scheduler.placement import replica_warnings
from blixard.scheduler.placement.filters import placement_violation
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState
from blixard.state.network.usage import uplink_losses


def plan_rebalance(
    state: ClusterState,
    options: BatchOptions,
    max_migrations: int = 0,
    load: ClusterLoad | None = None,
) -> BatchPlan:
    """Plan a rebalance with few migrations. The plan has no command if none are needed.

    :param max_migrations: maximum number of migrations; 0 for as many as improve the balance.
    :param load: the measured load to balance; None to balance the allocated memory.
    :raises BlixardError: while a node is drained for maintenance, because the load will change
        again when that node's VMs migrate back.
    """
    for node, cordon in sorted(state.cordons.items()):
        if cordon.operation is not UNSET:
            why = (
                f"node {node} was drained, and its VMs have yet to return: uncordon the node "
                "before rebalancing"
            )
            raise BlixardError(Code.FAILED_PRECONDITION, why)
    unmovable = {uuid for uuid, measured in options.measurements.items() if measured.live_blocker}
    if load is None:
        selected = select_rebalance_steps(
            state,
            max_migrations=max_migrations,
            excluded_nodes=options.excluded_nodes,
            unmovable_vms=unmovable,
        )
    else:
        selected = select_load_steps(state, load, options, max_migrations)
    steps = [
        replace(
            step,
            barred=tuple(sorted(options.excluded_nodes.get(step.vm, ()))) or UNSET,
            bytes=migration_bytes(state.vms[step.vm], step.target, options),
        )
        for step in selected
    ]
    warnings = () if load is None else _unknown_load_warnings(state, load)
    if not steps:
        return BatchPlan(None, _violation_warnings(state) if load is None else warnings)
    planned = build_operation(OperationKind.BALANCE_CLUSTER, steps, options)
    notes = (
        *warnings,
        *replica_warnings.plan_warnings(state, steps),
        *migration_gap.plan_warnings(state, planned, steps),
    )
    planned = replace(planned, notes=notes)
    return BatchPlan(c.BeginPlan(operation=planned), notes)


def _violation_warnings(state: ClusterState) -> tuple[str, ...]:
    """Name the violated placement rules, because an empty plan suggests that there are none."""
    return tuple(
        f"VM {vm.name} violates a placement rule, and rebalancing cannot migrate the VM: {rule}"
        for vm in state.visible_vms()
        if not vm_activities.has_effect(vm, Effect.RELOCATES, Effect.REMOVES_VM)
        and (rule := placement_violation(state, vm))
    )


def _unknown_load_warnings(state: ClusterState, load: ClusterLoad) -> tuple[str, ...]:
    if not (unknown := sorted(set(state.nodes) - set(load.hosts))):
        return ()
    return (
        f"nodes without complete usage for the last {RECENT_MINUTES} minutes are left out: "
        + ", ".join(unknown),
    )


def plan_automatic_migration(
    state: ClusterState, recommended: BalancingMigration, operation_id: str
) -> c.BeginMigration:
    """Return the command that starts a migration for load balancing.

    :raises BlixardError: if the migration is no longer possible.
    """
    vm = state.vms.get(recommended.uuid)
    if vm is None or vm.node != recommended.source or not can_migrate(state, vm, ()):
        raise BlixardError(Code.CONFLICT, f"VM {recommended.name} was changed concurrently")
    if uplink_losses(state, recommended.target, vm):  # The VM might have to leave again.
        why = f"node {recommended.target} has recently lost the uplink of a network of VM {vm.name}"
        raise BlixardError(Code.FAILED_PRECONDITION, why)
    body = plan_migration(state, MigrationRequest(vm=vm.name, target=recommended.target, live=True))
    # The VM's tenant can read the notes, so they omit the figures about the hosts.
    notes = (f"load balancing: node {vm.node} is overloaded", *body.operation.notes)
    operation = replace(body.operation, id=operation_id, notes=notes)
    return replace(body, operation=operation, balancing_reason=recommended.reason)
