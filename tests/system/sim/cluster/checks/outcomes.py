"""Counts what the cluster has done, because an accepted request can still fail later."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import ExpireLease
from blixard.model.vm_recovery import RecoverVm, ReturnToOldDisk
from blixard.state.cluster import ClusterState
from tests.system.sim.cluster.checks.base import Check


class Outcomes(Check):
    """Passes the outcomes of each command to `World.count`."""

    def on_command(self, command: c.Command, before: ClusterState, after: ClusterState) -> None:
        for outcome in _outcomes(command.body, before, after):
            self.world.count(outcome)


def _outcomes(body: c.Body, before: ClusterState, after: ClusterState) -> Iterator[str]:
    for old, new in (
        (before.operations, after.operations),
        (before.backup_operations, after.backup_operations),
    ):
        for key, operation in new.items() if new is not old else ():
            if operation.ended and not (key in old and old[key].ended):
                prefix = "scheduled " if getattr(operation, "schedule", "") else ""
                yield f"{prefix}{operation.kind} {operation.state}"
    match body:
        case ExpireLease():
            yield "expired lease"
        case RecoverVm() if body.expired_renewal:
            yield "automatic failover"
        case RecoverVm():
            yield "handover" if before.vms[body.uuid].is_handed_over else "manual failover"
        case ReturnToOldDisk():
            yield "return to an old disk"
        case c.ActivateLevel():
            yield "new feature level"
