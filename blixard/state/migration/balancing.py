"""The rules that limit the automatic migrations of load balancing.

The limits are checked when a command is applied, so they hold across a change of leader. Time is
the age of the state, which a wrong wall clock cannot advance.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.balancing import BalancingEntry, BalancingMigration
from blixard.model.errors import Code
from blixard.model.operation import OperationKind, OperationRecord
from blixard.model.placement import BalanceMode, CordonRecord
from blixard.state.cluster import ClusterState
from blixard.state.migration.drain import active_batch
from blixard.state.outcome import Refused

HOUR_MS = 3_600_000
HISTORY_MS = 24 * HOUR_MS


def migrations_within(state: ClusterState, period_ms: int, age_ms: int) -> list[BalancingEntry]:
    """Return the automatic migrations that started in the `period_ms` before `age_ms`."""
    return [entry for entry in state.balancing.history if age_ms - entry.age_ms < period_ms]


def maintenance_blocker(state: ClusterState) -> str:
    """Return the drain or other batch operation that suspends load balancing, or ''."""
    if (operation := active_batch(state)) is not None:
        return f"operation {operation.id} ({operation.kind}) is in progress"
    drained = [node for node, cordon in state.cordons.items() if _was_drained(state, cordon)]
    return f"node {min(drained)} was drained, and is still cordoned" if drained else ""


def _was_drained(state: ClusterState, cordon: CordonRecord) -> bool:
    """Return whether a drain has set the cordon, or has started since an operator set it."""
    return cordon.operation is not UNSET or any(
        operation.kind is OperationKind.DRAIN_NODE
        and operation.source == cordon.node
        and operation.created_at_ms >= cordon.since_ms
        for operation in state.operations.values()
    )


def migration_blocker(state: ClusterState, age_ms: int) -> str:
    """Return why no automatic migration may start now, or ''."""
    rules = state.placement_rules
    if rules.balance_mode is not BalanceMode.AUTOMATIC:
        return "load balancing is not automatic"
    if reason := maintenance_blocker(state):
        return reason
    # A migration changes the load of two nodes. An overdue migration may never end, and must not
    # suspend load balancing in the whole cluster.
    migrating = [
        operation.name
        for operation in state.operations.values()
        if not operation.ended and operation.overdue is UNSET
    ]
    if migrating:
        return f"VM {min(migrating)} is migrating"
    if len(migrations_within(state, HOUR_MS, age_ms)) >= rules.balance_moves_per_hour:
        return f"the limit on migrations per hour ({rules.balance_moves_per_hour}) is reached"
    return ""


def record_migration(state: ClusterState, operation: OperationRecord, reason: str) -> ClusterState:
    """Add an automatic migration to the history, and drop the expired entries.

    :raises Refused: CONFLICT if no automatic migration may start now.
    """
    if blocker := migration_blocker(state, state.age_ms):
        raise Refused(Code.CONFLICT, blocker)
    migration = BalancingMigration(
        name=operation.name,
        uuid=operation.vm,
        source=operation.source,
        target=operation.target,
        reason=reason,
        operation=operation.id,
        started_at_ms=state.clock_ms,
    )
    history = (
        *migrations_within(state, HISTORY_MS, state.age_ms),
        BalancingEntry(migration=migration, age_ms=state.age_ms),
    )
    return replace(state, balancing=replace(state.balancing, history=history))
