"""Builds the API views of operations. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.operation import (
    DataPath,
    DataPathChoice,
    Operation,
    OperationRecord,
    OperationStep,
    Progress,
    ReplicaUse,
    StepRecord,
    StepState,
)
from blixard.reconcile.migration.deadlines import awaited_node, wait_message
from blixard.scheduler.migration import estimate as migration_estimate
from blixard.scheduler.migration.data_path import tunnel_reason
from blixard.state.cluster import ClusterState


def operation_view(record: OperationRecord, state: ClusterState) -> Operation:
    """Return the view of an operation. A multi-VM operation includes its migrations' progress."""
    operation = _base_view(record)
    if record.plan is UNSET:
        operation = replace(
            operation, data_path=_data_path(record, state), replica=_replica_use(record)
        )
        if not (waiting := wait_message(state, record)):
            return operation
        return replace(
            operation, message=waiting, seconds_left=0, waits_for=awaited_node(state, record)
        )
    steps = tuple(_step_view(step, state) for step in record.plan.steps)
    progress, seconds_left = _combined_progress(record.plan.steps, steps, state), 0
    if not record.ended and (missing := progress.bytes_total - progress.bytes_done) > 0:
        running = (step for step in record.plan.steps if step.state is StepState.RUNNING)
        transfers = (_step_progress(step, state) for step in running)
        seconds_left = (
            -(-missing // progress.bytes_per_second)
            if any(map(migration_estimate.is_representative, transfers))
            else migration_estimate.estimate_migration(state, record, missing).seconds
        )
    return replace(operation, tenant="", steps=steps, progress=progress, seconds_left=seconds_left)


def _base_view(record: OperationRecord) -> Operation:
    progress = record.progress
    bytes_left = progress.bytes_total - progress.bytes_done
    rate = progress.bytes_per_second
    return Operation(
        id=record.id,
        kind=record.kind,
        state=record.state,
        name=record.name,
        source=record.source,
        target=record.target,
        way=record.way,
        message=record.message,
        notes=record.notes,
        progress=progress,
        seconds_left=-(-bytes_left // rate) if rate and bytes_left > 0 and not record.ended else 0,
        principal=record.principal,
        created_at_ms=record.created_at_ms,
        since_ms=record.since_ms,
        cancelling=record.cancel is not UNSET and not record.ended,
        tenant=record.owner,
        part_of=record.part_of or "",
    )


def _replica_use(record: OperationRecord) -> ReplicaUse | None:
    if (plan := record.replica) is UNSET:
        return None
    return ReplicaUse(used=bool(plan.since), reason=plan.reason, changed_bytes=plan.changed_bytes)


def _data_path(record: OperationRecord, state: ClusterState) -> DataPathChoice | None:
    """Return whether a migration uses QEMU's native TLS or a tunnel through the daemons.

    If the record lacks that choice, return the tunnel if the cluster state rules out native TLS.
    Otherwise the path is unknown, so return None.
    """
    if record.data_path is not UNSET:
        return record.data_path
    reason = tunnel_reason(state, record)
    return DataPathChoice(path=DataPath.TUNNEL, reason=reason) if reason else None


def _step_view(step: StepRecord, state: ClusterState) -> OperationStep:
    """Return the view of one VM's step in a multi-VM operation.

    The size is the total that the step's migration reports. Until the migration has a total, the
    size is the plan's estimate.
    """
    size_bytes = _step_progress(step, state).bytes_total or step.bytes
    return OperationStep(
        name=step.name,
        way=step.way,
        target=step.target,
        reason=step.reason,
        state=step.state,
        operation=step.operation or "",
        bytes=size_bytes or 0,
    )


def _step_progress(step: StepRecord, state: ClusterState) -> Progress:
    """Return the progress of a step's migration; empty if the step has no migration."""
    migration = None if step.operation is UNSET else state.operations.get(step.operation)
    return Progress() if migration is None else migration.progress


def _combined_progress(
    records: Iterable[StepRecord], steps: Iterable[OperationStep], state: ClusterState
) -> Progress:
    """Return the combined progress of all migrations. The downtime is the longest of any VM."""
    done = total = rate = downtime = 0
    for record, step in zip(records, steps, strict=True):
        progress = _step_progress(record, state)
        total += step.bytes
        done += step.bytes if step.state is StepState.DONE else progress.bytes_done
        rate += progress.bytes_per_second if step.state is StepState.RUNNING else 0
        downtime = max(downtime, progress.downtime_ms)
    return Progress(
        bytes_done=min(done, total),
        bytes_total=total,
        bytes_per_second=rate,
        downtime_ms=downtime,
    )
