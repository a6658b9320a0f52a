"""Builds the operation that rebalances the cluster. Pure.

:mod:`blixard.scheduler.drain.balance` selects the migrations.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind
from blixard.scheduler.drain.balance import plan_balance
from blixard.scheduler.drain.batch import Planned, Terms, bytes_of, operation
from blixard.scheduler.placement import replica_warnings
from blixard.state.cluster import ClusterState


def plan_balancing(state: ClusterState, terms: Terms, most: int = 0) -> Planned:
    """Plan a rebalance with few migrations. The plan has no command if none are needed.

    :param most: maximum number of migrations; 0 for as many as help.
    :raises BlixardError: while a node is drained for maintenance, because its VMs will return.
    """
    for node, cordon in sorted(state.cordons.items()):
        if cordon.operation is not UNSET:
            why = (
                f"node {node} was drained, and its VMs have yet to return: uncordon the node "
                "before rebalancing"
            )
            raise BlixardError(Code.FAILED_PRECONDITION, why)
    stuck = {uuid for uuid, measured in terms.measured.items() if measured.why_not_live}
    steps = [
        replace(
            step,
            barred=tuple(sorted(terms.barred.get(step.vm, ()))) or UNSET,
            bytes=bytes_of(state.vms[step.vm], terms),
        )
        for step in plan_balance(state, most=most, barred=terms.barred, stuck=stuck)
    ]
    if not steps:
        return Planned(None)
    notes = tuple(replica_warnings.on_plan(state, steps))
    planned = replace(operation(OperationKind.BALANCE_CLUSTER, steps, terms), notes=notes)
    return Planned(c.BeginPlan(operation=planned), notes)
