"""Finds the operations that are stuck or have recently failed. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET

from blixard.model.operation import OperationKind, OperationRecord, OperationState
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.reconcile.migration.deadlines import active_migrations, awaited_node, wait_message
from blixard.services.problems.facts import Facts

FAILURE_SHOWN_MS = 3_600_000
_TITLES = {
    OperationKind.MIGRATE_VM: "the migration of VM {0.name}",
    OperationKind.DRAIN_NODE: "the drain of node {0.source}",
    OperationKind.RETURN_VMS: "the return of VMs to node {0.target}",
    OperationKind.BALANCE_CLUSTER: "the rebalancing of the cluster",
}


def waiting_migrations(facts: Facts) -> Iterator[Problem]:
    """Report the migrations that can neither continue nor end until a node responds."""
    for migration in active_migrations(facts.state):
        if node := awaited_node(facts.state, migration):
            yield Problem(
                kind=ProblemKind.MIGRATION_WAITING,
                subject=f"operation/{migration.id}",
                severity=Severity.CRITICAL,
                summary=f"the migration of VM {migration.name} is waiting for node {node}",
                detail=wait_message(facts.state, migration),
                remedy=facts.privileged(f"bring back {node}, or end the migration as described"),
                tenant=migration.owner,
            )


def recent_failures(facts: Facts) -> Iterator[Problem]:
    """Report the operations that failed in the last hour, and have not been repeated since."""
    latest = {_TITLES[found.kind].format(found): found for found in facts.state.operations_sorted()}
    for title, operation in latest.items():
        is_recent = facts.now_ms - operation.since_ms < FAILURE_SHOWN_MS
        is_failure = operation.state is OperationState.FAILED and not operation.part_of
        if is_failure and is_recent and not _is_on_target(facts, operation):
            yield Problem(
                kind=ProblemKind.OPERATION_FAILED,
                subject=f"operation/{operation.id}",
                severity=Severity.WARNING,
                summary=f"{title} has failed",
                detail=operation.message,
                remedy=f"remove the cause that 'blixard operation show {operation.id}' gives, and "
                "repeat the operation",
                tenant=operation.owner if operation.plan is UNSET else "",
            )


def _is_on_target(facts: Facts, operation: OperationRecord) -> bool:
    """Return whether a migration's VM has reached the target otherwise, as by a failover."""
    vm = facts.state.vms.get(operation.vm)
    return vm is not None and vm.node == operation.target
