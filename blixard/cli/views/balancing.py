"""Formats the settings and the status of load balancing."""

from __future__ import annotations

from blixard.cli.base.tables import pairs, table
from blixard.model.balancing import BalancingMigration, LoadEvaluation
from blixard.model.placement import BalanceMode, PlacementRules
from blixard.model.requests import BalancingStatusReply


def describe_settings(rules: PlacementRules) -> str:
    """Describe the mode, and the settings that apply in that mode."""
    if rules.balance_mode is BalanceMode.DISABLED:
        return "disabled"
    text = f"{rules.balance_mode}, from a load of {rules.balance_threshold_percent} %"
    if rules.balance_mode is BalanceMode.AUTOMATIC:
        text += f", at most {rules.balance_moves_per_hour} per hour"
    return text


def describe_status(status: BalancingStatusReply) -> str:
    """Format the load of the nodes, the recommendations and the latest automatic migrations."""
    evaluation = status.evaluation
    summary = (
        ("load balancing", describe_settings(status.rules)),
        ("status", evaluation.message),
        ("migrations in the last hour", str(status.moves_last_hour)),
    )
    parts = [pairs(summary)]
    if evaluation.loads or evaluation.unknown_nodes:
        parts.append(_load_table(evaluation))
    if evaluation.recommendations:
        rows = map(_migration_cells, evaluation.recommendations)
        parts.append(table(("RECOMMENDED", "FROM", "TO", "REASON"), rows))
    if status.migrations:
        started = ((past.operation, *_migration_cells(past)) for past in status.migrations)
        parts.append(table(("OPERATION", "VM", "FROM", "TO", "REASON"), started))
    return "\n".join(parts)


def _load_table(evaluation: LoadEvaluation) -> str:
    rows = [
        (
            load.node,
            f"{load.cpu_percent:.0f} %",
            f"{load.memory_percent:.0f} %",
            "overloaded" if load.node in evaluation.overloaded_nodes else "normal",
        )
        for load in evaluation.loads
    ]
    rows += [(node, "", "", "unknown") for node in evaluation.unknown_nodes]
    return table(("NODE", "CPU", "MEMORY", "LOAD"), sorted(rows))


def _migration_cells(migration: BalancingMigration) -> tuple[str, ...]:
    return migration.name, migration.source, migration.target, migration.reason
