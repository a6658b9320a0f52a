"""From a state and the wish that the load of its nodes be more even to a plan. Pure.

Which moves help, :mod:`blixard.scheduler.balance` says.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind
from blixard.scheduler import replica_warnings
from blixard.scheduler.balance import plan_balance
from blixard.scheduler.several import Planned, Terms, bytes_of, operation
from blixard.state.cluster import ClusterState


def plan_balancing(state: ClusterState, terms: Terms, most: int = 0) -> Planned:
    """How the load of the nodes becomes more even, with few moves. None where that needs none.

    :param most: so many VMs move at most; 0: as many as help.
    :raises BlixardError: while a node is away for service, whose VMs are to return.
    """
    for node, cordon in sorted(state.cordons.items()):
        if cordon.operation is not UNSET:
            why = f"node {node} was drained, and its VMs are to return: balance once it takes VMs"
            raise BlixardError(Code.FAILED_PRECONDITION, why)
    stuck = {uuid for uuid, one in terms.measured.items() if one.why_not_live}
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
