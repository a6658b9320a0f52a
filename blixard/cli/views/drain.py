"""Formats operations that migrate several VMs, with one step per VM.

Such an operation drains a node, migrates VMs back to a node, or rebalances the cluster.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from blixard.cli.base.progress import format_bar
from blixard.cli.base.tables import table
from blixard.model.operation import (
    ENDED,
    Operation,
    OperationKind,
    OperationState,
    OperationStep,
    PlannedWay,
    StepState,
)
from blixard.model.syntax.durations import roughly
from blixard.model.syntax.sizes import format_bytes

_METHOD_TEXTS = {
    PlannedWay.LIVE: "live",
    PlannedWay.OFFLINE: "offline",
    PlannedWay.RESTART: "offline, with restart",
    PlannedWay.SHUT_DOWN: "shut down",
    PlannedWay.START: "start",
    PlannedWay.LEAVE: "stays",
}
_MIGRATION_METHODS = frozenset({PlannedWay.LIVE, PlannedWay.OFFLINE, PlannedWay.RESTART})
_FINISHED_STATES = frozenset({StepState.DONE, StepState.FAILED})


def title(operation: Operation) -> str:
    """Return a short description of an operation."""
    return {
        OperationKind.MIGRATE_VM: f"migration of {operation.name}",
        OperationKind.DRAIN_NODE: f"drain of {operation.source}",
        OperationKind.RETURN_VMS: f"return of VMs to {operation.target}",
        OperationKind.BALANCE_CLUSTER: "rebalance",
        OperationKind.BACKUP_VM: f"backup of {operation.name}",
        OperationKind.RESTORE_VM: f"restore of {operation.name}",
        OperationKind.RESTORE_DISK: f"restore of volume {operation.volume}",
        OperationKind.DRILL_BACKUP: f"restore drill of {operation.name}",
        OperationKind.OFFSITE_COPY: f"off-site copy to {operation.store}",
    }[operation.kind]


def format_done_count(operation: Operation) -> str:
    """Format how many of an operation's VMs are finished."""
    finished = sum(step.state in _FINISHED_STATES for step in operation.steps)
    return f"{finished} of {len(operation.steps)} VMs"


def steps_table(operation: Operation) -> str:
    """Format the steps as a table. The STATE column appears only if the operation has started."""
    return table(
        ("VM", "HOW", "TO", "SIZE", *(("STATE",) if operation.id else ()), "WHY"),
        (
            (
                step.name,
                _METHOD_TEXTS[step.way],
                step.target,
                format_bytes(step.bytes) if step.bytes else "",
                *((_step_state(operation, step),) if operation.id else ()),
                step.reason,
            )
            for step in operation.steps
        ),
    )


def _step_state(operation: Operation, step: OperationStep) -> str:
    has_ended = operation.state in ENDED
    return "cancelled" if has_ended and step.state is StepState.WAITING else step.state.value


def format_estimate(operation: Operation) -> str:
    """Format a dry run's duration as the end of a sentence, or say that it is unknown."""
    if operation.seconds_left:
        return f", about {roughly(operation.seconds_left)}"
    return ", duration unknown (no comparable migration yet)" * bool(operation.progress.bytes_total)


def plan_text(operation: Operation) -> str:
    """Format the result of a dry run."""
    count_by_migrates = Counter(step.way in _MIGRATION_METHODS for step in operation.steps)
    size = (
        f", {format_bytes(operation.progress.bytes_total)}"
        if operation.progress.bytes_total
        else ""
    )
    time = format_estimate(operation)
    stay = (
        f"; {_format_vm_count(count_by_migrates[False])} would not"
        if count_by_migrates[False]
        else ""
    )
    return (
        f"{title(operation)}: {_format_vm_count(count_by_migrates[True])} would "
        f"migrate{size}{time}{stay}\n"
        f"{steps_table(operation)}"
    )


def format_progress(operation: Operation) -> str:
    """Format an overall progress bar, and a line for each running step."""
    progress = operation.progress
    percent = min(100, 100 * progress.bytes_done // max(1, progress.bytes_total))
    rate = progress.bytes_per_second
    parts = (
        format_done_count(operation),
        f"{format_bytes(rate)}/s" if rate else "",
        f"{roughly(operation.seconds_left)} left" if operation.seconds_left else "",
    )
    status = ", ".join(filter(None, parts))
    running = [step for step in operation.steps if step.state is StepState.RUNNING]
    lines = [f"  {step.name} → {step.target or _METHOD_TEXTS[step.way]}" for step in running]
    if not running and operation.message:
        lines = [f"  {operation.message}"]
    return "\n".join([f"{title(operation)}  {format_bar(percent)} {percent:3} %  {status}", *lines])


class StepReporter:
    """Tracks which finished steps of an operation have already been reported."""

    def __init__(self) -> None:
        self._reported: set[tuple[str, StepState]] = set()

    def new_lines(self, operation: Operation) -> Iterator[str]:
        """Yield a line for each step that has finished since the last call."""
        for step in operation.steps:
            key = step.name, step.state
            if step.state in _FINISHED_STATES and key not in self._reported:
                self._reported.add(key)
                yield _format_step(operation, step)


def _format_step(operation: Operation, step: OperationStep) -> str:
    why = f": {step.reason}" if step.reason else ""
    if step.state is StepState.FAILED:
        return f"{step.name} was not migrated{why}"
    if step.way in _MIGRATION_METHODS and step.target:
        return f"{step.name} is on {step.target}"
    if step.way is PlannedWay.SHUT_DOWN:
        return f"{step.name} is shut down until {operation.source} is uncordoned{why}"
    if step.way is PlannedWay.LEAVE:
        return f"{step.name} stays{why}"
    return f"{step.name} is done{why}"


def format_outcome(operation: Operation) -> str:
    """Format an operation's result as one line."""
    why = f": {operation.message}" if operation.message else ""
    if operation.state is OperationState.COMPLETED:
        return (
            f"{title(operation)} is done in "
            f"{(operation.since_ms - operation.created_at_ms) / 1000:.1f} s{why}"
        )
    return (
        f"{title(operation)} "
        f"{'failed' if operation.state is OperationState.FAILED else 'is cancelled'}{why}"
    )


def format_still_running(operation: Operation) -> str:
    """Format the message that an operation is still running, with how to follow or cancel it."""
    ends = "cancels it"
    if operation.kind is OperationKind.DRAIN_NODE:
        ends += f" and lets {operation.source} accept VMs again"
    return (
        f"{title(operation)} is still in progress: blixard operation follow "
        f"{operation.id} shows its progress, blixard operation cancel {operation.id} "
        f"{ends}"
    )


def _format_vm_count(count: int) -> str:
    return "1 VM" if count == 1 else f"{count} VMs"
