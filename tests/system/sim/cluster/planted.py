"""Bugs that the simulation must find. Each function changes the product for the whole process."""

from __future__ import annotations

from unittest.mock import patch

from msgspec.structs import replace

from blixard.hypervisor.fake import migration
from blixard.model import start_order
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationRecord, StepRecord, StepState
from blixard.reconcile.backup.schedule_loop import ScheduleLoop
from blixard.reconcile.drain import deadline_loop, plan, steps
from blixard.reconcile.ha import leader_loop
from blixard.reconcile.migration.source import MigrationSource
from blixard.scheduler.ha import start_delays
from blixard.services.backup import selection
from blixard.state.backup import drills
from blixard.state.cluster import ClusterState
from blixard.state.migration import drain
from blixard.state.scope import Scope
from blixard.state.vm import backup_transfers
from tests.support.simulation.hypervisor import Hypervisor
from tests.system.sim.cluster.world import TENANTS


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


def restore_ignores_tenant() -> None:
    """A restore by name takes the newest backup of any tenant."""
    patch.object(selection, "_backups_of_tenant", lambda ctx, listing, *_: listing).start()


def backups_stay_behind() -> None:
    """The former tenant keeps its access to backups that were transferred."""
    patch.object(backup_transfers, "transfer", lambda state, *_: state).start()


def foreign_drills() -> None:
    """The drill of a former tenant counts for the transferred VM."""
    patch.object(drills, "is_of_former_tenant", lambda *_: False).start()


def visible_schedules() -> None:
    """A tenant gets the problems of every tenant's schedules."""
    patch.object(Scope, "_visible_schedules", lambda self, schedules: schedules).start()


def shared_start_delays() -> None:
    """The forecast of a failover adds the start delays of all tenants."""
    patch.object(start_delays, "awaited_tenants", lambda _: TENANTS).start()


def shared_start_order() -> None:
    """A failover waits for the earlier VMs of all tenants."""
    patch.object(start_order, "awaited_tenants", lambda _: TENANTS).start()


def failing_migrations() -> None:
    """Every live migration fails, and leaves its guest on the source."""
    error = BlixardError(Code.UNAVAILABLE, "the migration's connection was closed")
    patch.object(Hypervisor, "send", side_effect=error).start()


def idle_schedules() -> None:
    """No schedule ever runs."""
    patch.object(ScheduleLoop, "start", lambda self: None).start()


def no_failovers() -> None:
    """An expired lease starts no failover."""
    patch.object(leader_loop, "leases_awaiting_failover", lambda state: []).start()


BUGS = {
    bug.__name__: bug
    for bug in (
        early_permit,
        no_deadlines,
        hasty_drain,
        stale_replica,
        restore_ignores_tenant,
        backups_stay_behind,
        foreign_drills,
        visible_schedules,
        shared_start_delays,
        shared_start_order,
        failing_migrations,
        idle_schedules,
        no_failovers,
    )
}
