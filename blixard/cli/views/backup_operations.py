"""Formats the operations that write or read a backup, and the results of restore drills."""

from __future__ import annotations

from blixard.cli.views.drain import title
from blixard.model.drill import DrillResult
from blixard.model.operation import Operation, OperationKind, OperationState


def details(operation: Operation) -> tuple[tuple[str, str], ...]:
    """Return the details that only these operations have. The values are '' for other kinds."""
    return (
        ("store", operation.store),
        ("backup", operation.backup),
        ("schedule", operation.schedule),
        ("drill", format_drill(operation.drill) if operation.drill else ""),
    )


def format_drill(result: DrillResult) -> str:
    """Format a drill's verdict and its times."""
    times = {"restore": result.restore_ms, "boot": result.boot_ms}
    measured = (f"{step} {ms / 1000:.1f} s" for step, ms in times.items() if ms)
    return ", ".join(("passed" if result.passed else "failed", *measured))


def started_line(operation: Operation) -> str:
    """Format the message that an operation has started, with the command to follow it."""
    return f"the {title(operation)} has started: blixard operation follow {operation.id}"


def format_still_running(operation: Operation) -> str:
    """Format the message that an operation is still running, with how to follow or cancel it."""
    return (
        f"the {title(operation)} is still running: blixard operation follow {operation.id} shows "
        f"the progress, blixard operation cancel {operation.id} stops it"
    )


def format_outcome(operation: Operation) -> str:
    """Format an operation's result as one line."""
    if operation.state is not OperationState.COMPLETED:
        ended = "failed" if operation.state is OperationState.FAILED else "was cancelled"
        why = f": {operation.message}" if operation.message else ""
        return f"the {title(operation)} {ended}{why}"
    if operation.drill is not None:
        return (
            f"backup {operation.backup} of {operation.name}: drill {format_drill(operation.drill)}"
        )
    if operation.kind is OperationKind.OFFSITE_COPY:
        return f"bucket {operation.store} is up to date"
    if operation.kind is OperationKind.BACKUP_VM:
        return f"backup {operation.backup} of {operation.name} is in store {operation.store}"
    return f"the {title(operation)} from backup {operation.backup} is complete"
