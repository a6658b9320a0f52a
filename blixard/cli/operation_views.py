"""Operations as people see them: a table, a picture that moves, and what became of them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from blixard.cli import plan_views
from blixard.cli.progress import bar_of
from blixard.cli.tables import owned, pairs
from blixard.cli.views import moment
from blixard.model.durations import roughly
from blixard.model.operation import ENDED, MigrationWay, Operation, OperationKind, OperationState
from blixard.model.sizes import format_bytes

_WAYS = {
    MigrationWay.LIVE: "while it runs",
    MigrationWay.OFFLINE: "as it is, off",
    MigrationWay.RESTART: "shut down for that, and started there",
}


def operation_table(operations: Sequence[Operation]) -> str:
    """One line an operation."""
    headers = ("ID", "VM", "FROM", "TO", "STATE", "COPIED", "LEFT", "BEGUN", "MESSAGE")
    return owned(
        headers,
        (
            (
                one.id,
                f"{plan_views.done_of(one)}" if is_plan(one) else one.name,
                one.source,
                one.target,
                state(one),
                "" if one.state in ENDED else amount(one),
                roughly(one.seconds_left) if one.seconds_left else "",
                moment(one.created_at_ms),
                one.message,
            )
            for one in operations
        ),
        (one.tenant for one in operations),
    )


def is_plan(one: Operation) -> bool:
    """Whether it is about several VMs."""
    return one.kind is not OperationKind.MIGRATE_VM


def operation_details(one: Operation) -> str:
    """Everything about one operation."""
    progress, over = one.progress, one.state in ENDED
    stands = f"{progress.downtime_ms} ms" if progress.downtime_ms else ""
    shown = pairs(
        (
            ("id", one.id),
            ("what", plan_views.title(one) if is_plan(one) else ""),
            ("vm", one.name),
            ("tenant", one.tenant),
            ("from", one.source),
            ("to", one.target),
            ("how", "" if is_plan(one) else _WAYS[one.way]),
            ("part of", one.part_of),
            ("state", state(one)),
            ("waits for", one.waits_for),
            ("message", one.message),
            *(("note", note) for note in one.notes),
            ("copied", amount(one)),
            ("rate", rate(one)),
            ("time left", roughly(one.seconds_left) if one.seconds_left else ""),
            ("guest stood still" if over else "guest will stand still", stands),
            ("asked for by", one.principal),
            ("begun", moment(one.created_at_ms)),
            ("ended" if over else "in this state since", moment(one.since_ms)),
        )
    )
    return f"{shown}\n{plan_views.steps_table(one)}" if is_plan(one) else shown


def state(one: Operation) -> str:
    """How far it is, in a word, and whether it is to end."""
    return f"{one.state.value}, to be cancelled" if one.cancelling else one.state.value


def amount(one: Operation) -> str:
    """What is copied, of how much."""
    done, total = one.progress.bytes_done, one.progress.bytes_total
    return f"{format_bytes(done)} of {format_bytes(total)}" if total else ""


def rate(one: Operation) -> str:
    """How fast it goes, while it does."""
    speed = one.progress.bytes_per_second
    return f"{format_bytes(speed)}/s" if speed and one.state not in ENDED else ""


def picture(operations: Iterable[Operation]) -> str:
    """A line with a bar for each."""
    return "\n".join(map(_line, operations))


def _line(one: Operation) -> str:
    if is_plan(one):
        return plan_views.picture(one)
    progress = one.progress
    percent = min(100, 100 * progress.bytes_done // max(1, progress.bytes_total))
    parts = [
        amount(one),
        rate(one),
        f"{roughly(one.seconds_left)} left" if one.seconds_left else "",
    ]
    step = state(one) if one.cancelling and not one.waits_for else one.message or one.state.value
    told = ", ".join(filter(None, (step, *parts)))
    return f"{one.name} → {one.target}  {bar_of(percent)} {percent:3} %  {told}"


def step_line(one: Operation) -> str:
    """How far it is, for a log."""
    why = f" ({one.message})" if one.message else ""
    if is_plan(one):
        return f"{plan_views.title(one)}: {state(one)}{why}"
    return f"{one.name} from {one.source} to {one.target}: {state(one)}{why}"


def plan_lines(one: Operation) -> list[str]:
    """What a dry run found."""
    total, seconds = one.progress.bytes_total, one.seconds_left
    size = f": {format_bytes(total)}" if total else ""
    time = f", about {roughly(seconds)}" if seconds else ""
    head = f"{one.name} would move from {one.source} to {one.target}, {_WAYS[one.way]}{size}{time}"
    return [head, *(f"  {note}" for note in one.notes)]


def begun_line(one: Operation) -> str:
    """That it has begun, and how to watch it."""
    return (
        f"{one.name} is on its way from {one.source} to {one.target}: "
        f"blixard operation follow {one.id}"
    )


def goes_on(one: Operation) -> str:
    """That an operation is not over, and what can be done about it."""
    if is_plan(one):
        return plan_views.goes_on(one)
    return (
        f"{one.name} is still on its way to {one.target}: blixard operation follow {one.id} shows "
        f"how far it is, blixard operation cancel {one.id} keeps it on {one.source}"
    )


def outcome(one: Operation) -> str:
    """What became of it, in one line."""
    if is_plan(one):
        return plan_views.outcome(one)
    if one.state is not OperationState.COMPLETED:
        ended = "failed" if one.state is OperationState.FAILED else "was cancelled"
        why = f": {one.message}" if one.message else ""
        return f"{one.name} stays on {one.source}, its move to {one.target} {ended}{why}"
    took = (one.since_ms - one.created_at_ms) / 1000
    still = one.progress.downtime_ms / 1000 if one.way is MigrationWay.LIVE else 0
    stood = f"; its guest stood still for {still:.2f} s" if still else ""
    return f"{one.name} moved from {one.source} to {one.target} in {took:.1f} s{stood}"
