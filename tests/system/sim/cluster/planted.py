"""Bugs that the simulation must find. Each function changes the product for the whole process."""

from __future__ import annotations

from unittest.mock import patch

from msgspec.structs import replace

from blixard.hypervisor.fake import migration
from blixard.model.operation import OperationRecord, StepRecord, StepState
from blixard.reconcile.drain import deadline_loop, plan, steps
from blixard.reconcile.migration.source import MigrationSource
from blixard.state.cluster import ClusterState
from blixard.state.migration import drain


def early_permit() -> None:
    """The source of a migration takes any error as proof that the guest has left."""
    patch.object(MigrationSource, "_handle_failure", lambda self, _: self._release_permit()).start()


def no_deadlines() -> None:
    """The leader never ends an overdue migration."""
    patch.object(deadline_loop, "expiry_command", lambda *_: None).start()


def hasty_drain() -> None:
    """A drain counts a running migration as done, and skips its checks for remaining VMs."""

    def refresh(state: ClusterState, operation: OperationRecord, step: StepRecord) -> StepRecord:
        if step.state is StepState.RUNNING:
            return replace(step, state=StepState.DONE)
        return steps.refresh_step(state, operation, step)

    patch.object(plan, "refresh_step", refresh).start()
    patch.object(plan, "late_arrival_steps", lambda *_: []).start()
    for module in (plan, drain):
        patch.object(module, "remaining_vms", lambda *_: []).start()


def stale_replica() -> None:
    """A migration onto a replica does not send the changes since the last replication."""
    patch.object(migration, "copy_changes", lambda record, target: record).start()


BUGS = {bug.__name__: bug for bug in (early_permit, no_deadlines, hasty_drain, stale_replica)}
