"""Formats operations as tables, progress bars and result messages."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from blixard.cli.base.progress import format_bar
from blixard.cli.base.tables import pairs, tenant_table
from blixard.cli.views import backup_operations as backup_views
from blixard.cli.views import drain as plan_views
from blixard.cli.views.records import format_time
from blixard.model.operation import (
    BACKUP_KINDS,
    ENDED,
    DataPath,
    MigrationWay,
    Operation,
    OperationKind,
    OperationState,
)
from blixard.model.syntax.durations import roughly
from blixard.model.syntax.sizes import format_bytes

_METHOD_TEXTS = {
    MigrationWay.LIVE: "live",
    MigrationWay.OFFLINE: "offline",
    MigrationWay.RESTART: "offline, with restart",
}


def operation_table(operations: Sequence[Operation]) -> str:
    """Format operations as a table."""
    headers = ("ID", "VM", "FROM", "TO", "STATE", "COPIED", "LEFT", "BEGUN")
    # The other columns tell a migration from a drain, but not a backup from a restore.
    has_backups = any(operation.kind in BACKUP_KINDS for operation in operations)
    return tenant_table(
        (*headers, *["KIND"] * has_backups, "MESSAGE"),
        (
            (
                operation.id,
                f"{plan_views.format_done_count(operation)}"
                if is_multi_vm(operation)
                else operation.name,
                operation.source,
                operation.store
                if operation.kind is OperationKind.OFFSITE_COPY
                else operation.target,
                format_state(operation),
                "" if operation.state in ENDED else format_bytes_copied(operation),
                roughly(operation.seconds_left) if operation.seconds_left else "",
                format_time(operation.created_at_ms),
                *[operation.kind.value.partition("_")[0]] * has_backups,
                operation.message,
            )
            for operation in operations
        ),
        (operation.tenant for operation in operations),
    )


def is_multi_vm(operation: Operation) -> bool:
    """Return whether the operation covers several VMs."""
    return operation.kind is not OperationKind.MIGRATE_VM and operation.kind not in BACKUP_KINDS


def operation_details(operation: Operation) -> str:
    """Format all details of an operation."""
    progress, has_ended = operation.progress, operation.state in ENDED
    downtime = f"{progress.downtime_ms} ms" if progress.downtime_ms else ""
    is_migration = operation.kind is OperationKind.MIGRATE_VM
    shown = pairs(
        (
            ("id", operation.id),
            ("what", "" if is_migration else plan_views.title(operation)),
            ("vm", operation.name),
            ("tenant", operation.tenant),
            ("node" if operation.kind in BACKUP_KINDS else "from", operation.source),
            ("to", operation.target),
            ("how", _METHOD_TEXTS[operation.way] if is_migration else ""),
            *backup_views.details(operation),
            ("data path", format_data_path(operation)),
            ("replica", format_replica_use(operation)),
            ("part of", operation.part_of),
            ("state", format_state(operation)),
            ("waits for", operation.waits_for),
            ("message", operation.message),
            *(("note", note) for note in operation.notes),
            ("copied", format_bytes_copied(operation)),
            ("rate", format_rate(operation)),
            ("time left", roughly(operation.seconds_left) if operation.seconds_left else ""),
            ("downtime" if has_ended else "expected downtime", downtime),
            ("requested by", operation.principal),
            ("begun", format_time(operation.created_at_ms)),
            ("ended" if has_ended else "in this state since", format_time(operation.since_ms)),
        )
    )
    return f"{shown}\n{plan_views.steps_table(operation)}" if is_multi_vm(operation) else shown


def format_state(operation: Operation) -> str:
    """Format an operation's state, and whether it is being cancelled."""
    return (
        f"{operation.state.value}, to be cancelled"
        if operation.cancelling
        else operation.state.value
    )


def format_data_path(operation: Operation) -> str:
    """Format a live migration's data path: QEMU's native TLS, or a tunnel through the daemons.

    For the tunnel, the text says why native TLS is not used. Return '' if the data path is unknown.
    """
    if operation.data_path is None or operation.way is not MigrationWay.LIVE:
        return ""
    choice = operation.data_path
    if choice.path is DataPath.TUNNEL:
        return f"tunnel ({choice.reason})"
    if not choice.compression_reason:
        return "native TLS"
    memory = f"compressed with {choice.compression}" if choice.compression else "not compressed"
    return f"native TLS, memory {memory} ({choice.compression_reason})"


def format_replica_use(operation: Operation) -> str:
    """Format how a migration uses the replica on its target; '' if the target has no replica."""
    if (replica := operation.replica) is None:
        return ""
    if not replica.used:
        return f"not used, so the complete disks are copied ({replica.reason})"
    return (
        f"used, with {format_bytes(replica.changed_bytes)} of changed blocks; "
        f"the disks on {operation.source} become the replica"
    )


def format_bytes_copied(operation: Operation) -> str:
    """Format the bytes copied and the total."""
    done, total = operation.progress.bytes_done, operation.progress.bytes_total
    if done and not total:
        return format_bytes(done)
    return f"{format_bytes(done)} of {format_bytes(total)}" if total else ""


def format_rate(operation: Operation) -> str:
    """Format the transfer rate of an operation that is still running."""
    speed = operation.progress.bytes_per_second
    return f"{format_bytes(speed)}/s" if speed and operation.state not in ENDED else ""


def format_progress(operations: Iterable[Operation]) -> str:
    """Format a progress bar for each operation."""
    return "\n".join(map(_progress_line, operations))


def _progress_line(operation: Operation) -> str:
    if is_multi_vm(operation):
        return plan_views.format_progress(operation)
    progress = operation.progress
    percent = min(100, 100 * progress.bytes_done // max(1, progress.bytes_total))
    parts = [
        format_bytes_copied(operation),
        format_rate(operation),
        f"{roughly(operation.seconds_left)} left" if operation.seconds_left else "",
    ]
    step = (
        format_state(operation)
        if operation.cancelling and not operation.waits_for
        else operation.message or operation.state.value
    )
    status = ", ".join(filter(None, (step, *parts)))
    subject = (
        plan_views.title(operation)
        if operation.kind in BACKUP_KINDS
        else f"{operation.name} → {operation.target}"
    )
    return f"{subject}  {format_bar(percent)} {percent:3} %  {status}"


def step_line(operation: Operation) -> str:
    """Format an operation's state as a log line."""
    why = f" ({operation.message})" if operation.message else ""
    if operation.kind is not OperationKind.MIGRATE_VM:
        return f"{plan_views.title(operation)}: {format_state(operation)}{why}"
    return (
        f"{operation.name} from {operation.source} to {operation.target}: "
        f"{format_state(operation)}{why}"
    )


def dry_run_lines(operation: Operation) -> list[str]:
    """Format the result of a migration's dry run."""
    total = operation.progress.bytes_total
    size = f": {format_bytes(total)}" if total else ""
    time = plan_views.format_estimate(operation)
    head = (
        f"{operation.name} would migrate from {operation.source} to {operation.target}, "
        f"{_METHOD_TEXTS[operation.way]}{size}{time}"
    )
    data_path = [f"data path: {text}"] if (text := format_data_path(operation)) else []
    replica = [f"replica: {text}"] if (text := format_replica_use(operation)) else []
    return [head, *(f"  {line}" for line in (*operation.notes, *data_path, *replica))]


def started_line(operation: Operation) -> str:
    """Format the message that a migration has started, with the command to follow it."""
    return (
        f"{operation.name} is migrating from {operation.source} to {operation.target}: "
        f"blixard operation follow {operation.id}"
    )


def format_still_running(operation: Operation) -> str:
    """Format the message that an operation is still running, with how to follow or cancel it."""
    if operation.kind in BACKUP_KINDS:
        return backup_views.format_still_running(operation)
    if is_multi_vm(operation):
        return plan_views.format_still_running(operation)
    return (
        f"{operation.name} is still migrating to {operation.target}: blixard operation "
        f"follow {operation.id} shows the progress, blixard operation cancel "
        f"{operation.id} keeps the VM on {operation.source}"
    )


def format_outcome(operation: Operation) -> str:
    """Format an operation's result as one line."""
    if operation.kind in BACKUP_KINDS:
        return backup_views.format_outcome(operation)
    if is_multi_vm(operation):
        return plan_views.format_outcome(operation)
    if operation.state is not OperationState.COMPLETED:
        ended = "failed" if operation.state is OperationState.FAILED else "was cancelled"
        why = f": {operation.message}" if operation.message else ""
        return (
            f"{operation.name} stays on {operation.source}: the migration to "
            f"{operation.target} {ended}{why}"
        )
    took = (operation.since_ms - operation.created_at_ms) / 1000
    downtime = operation.progress.downtime_ms / 1000 if operation.way is MigrationWay.LIVE else 0
    paused = f"; downtime {downtime:.2f} s" if downtime else ""
    return (
        f"{operation.name} migrated from {operation.source} to {operation.target} "
        f"in {took:.1f} s{paused}"
    )
