"""Builds the operation that rebalances the cluster. Pure.

:mod:`blixard.scheduler.drain.balance` selects the migrations.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind
from blixard.model.replicated import commands as c
from blixard.scheduler.drain.balance import select_rebalance_steps
from blixard.scheduler.drain.batch import BatchOptions, BatchPlan, build_operation, migration_bytes
from blixard.scheduler.ha import migration_gap
from blixard.scheduler.placement import replica_warnings
from blixard.state.cluster import ClusterState


def plan_rebalance(
    state: ClusterState, options: BatchOptions, max_migrations: int = 0
) -> BatchPlan:
    """Plan a rebalance with few migrations. The plan has no command if none are needed.

    :param max_migrations: maximum number of migrations; 0 for as many as improve the balance.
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
    steps = [
        replace(
            step,
            barred=tuple(sorted(options.excluded_nodes.get(step.vm, ()))) or UNSET,
            bytes=migration_bytes(state.vms[step.vm], step.target, options),
        )
        for step in select_rebalance_steps(
            state,
            max_migrations=max_migrations,
            excluded_nodes=options.excluded_nodes,
            unmovable_vms=unmovable,
        )
    ]
    if not steps:
        return BatchPlan(None)
    notes = (
        *replica_warnings.plan_warnings(state, steps),
        *migration_gap.plan_warnings(state, steps),
    )
    planned = replace(build_operation(OperationKind.BALANCE_CLUSTER, steps, options), notes=notes)
    return BatchPlan(c.BeginPlan(operation=planned), notes)
