"""``blixard operation``: lists, follows, cancels and resolves long-running operations."""

from __future__ import annotations

import re
from typing import Annotated, Any

import typer

from blixard.cli.base.completion import node_names, operation_ids, vm_names
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.base.wait import effective_timeout
from blixard.cli.views.drain import StepReporter, title
from blixard.cli.views.follow import watch_operations
from blixard.cli.views.operations import (
    format_outcome,
    is_multi_vm,
    operation_details,
    operation_table,
    step_line,
)
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import BACKUP_KINDS, ENDED, Operation, OperationKind, OperationState

OperationReference = Annotated[
    str,
    typer.Argument(
        metavar="ID",
        help="An operation ID, or the name of a VM, node or bucket for its newest operation.",
        autocompletion=operation_ids,
    ),
]
Timeout = Annotated[
    int | None,
    typer.Option(
        "--timeout", parser=seconds, metavar="TIME", help="Maximum time to wait, such as 90s or 1h."
    ),
]
_ID = re.compile(r"[0-9a-f]{8}")


@command("operation list", watchable=True)
async def list_(
    session: Session,
    vm: Annotated[
        str, typer.Option(metavar="VM", help="Filter by VM.", autocompletion=vm_names)
    ] = "",
    node: Annotated[
        str,
        typer.Option(
            metavar="NODE", help="Filter by source or target node.", autocompletion=node_names
        ),
    ] = "",
    running: Annotated[
        bool, typer.Option("--running", help="List only operations that are in progress.")
    ] = False,
    tenant: TenantFilter = "",
) -> None:
    """List operations, newest first.

    Examples:
        blixard operation list --running --watch
    """
    operations = await _all_operations(session, vm=vm, node=node, running=running, tenant=tenant)
    session.show_list(
        operations, [operation.id for operation in operations], lambda: operation_table(operations)
    )


@command("operation show")
async def show(session: Session, which: OperationReference) -> None:
    """Show the details of an operation.

    Examples:
        blixard operation show web1
    """
    operation = await session.client.operation(await _resolve_id(session, which))
    session.show(operation, lambda: operation_details(operation))


@command("operation follow")
async def follow(session: Session, which: OperationReference, wait_timeout: Timeout = None) -> None:
    """Show an operation's progress until it ends.

    Ctrl-C stops only the display. The operation continues.

    Examples:
        blixard operation follow web1
    """
    operation = await session.client.operation(await _resolve_id(session, which))
    reported: list[tuple[OperationState, str]] = []
    reporter = StepReporter()

    def on_update(update: Operation) -> None:
        for line in reporter.new_lines(update):
            session.print_status(line)
        if (update.state, update.message) not in reported[-1:] and update.state not in ENDED:
            reported.append((update.state, update.message))
            session.show_result(update, step_line(update))

    with watch_operations(session, wait_timeout, on_update) as watch:
        operation = await watch.wait_completed(operation)
    if operation.kind in BACKUP_KINDS:  # The other kinds show their notes when they start.
        for note in operation.notes:
            session.print_note(note)
    session.show_result(operation, format_outcome(operation))


@command("operation cancel")
async def cancel(
    session: Session,
    which: OperationReference,
    wait: Annotated[
        bool, typer.Option("--wait/--no-wait", help="Wait until the cancellation is complete.")
    ] = True,
    wait_timeout: Timeout = None,
) -> None:
    """Cancel an operation, such as a migration or a backup.

    A cancelled migration leaves the VM on its source node. A migration cannot be cancelled after
    the switchover. A cancelled drain or rebalance starts no further migrations, and a node that was
    being drained returns to its previous state. A cancelled restore leaves the existing VM
    unchanged.

    Examples:
        blixard operation cancel web1
    """
    operation = await session.client.cancel_operation(await _resolve_id(session, which))
    if operation.waits_for:
        session.print_note(step_line(operation))
    if wait:
        with spinner(f"cancelling {operation.id}", quiet=session.settings.quiet):
            operation = await session.client.wait_operation(
                operation.id, timeout_seconds=effective_timeout(wait_timeout)
            )
        if operation.state is OperationState.COMPLETED:
            raise BlixardError(
                Code.FAILED_PRECONDITION, f"too late to cancel: {format_outcome(operation)}"
            )
    if is_multi_vm(operation) or operation.kind in BACKUP_KINDS:
        session.show_result(
            operation,
            format_outcome(operation) if wait else f"{title(operation)} is being cancelled",
        )
        return
    verb = "stays" if wait else "will stay"
    session.show_result(operation, f"{operation.name} {verb} on {operation.source}")


@command(
    "operation resolve",
    prompt=(
        "If the source host is still running, the VM will run twice (split brain), "
        "with the same addresses and with disks that cannot be merged. Is the source "
        "host powered off, and should the VM of operation {which} resume on the target"
    ),
)
async def resolve(
    session: Session,
    which: OperationReference,
    host_is_off: Annotated[
        bool,
        typer.Option(
            "--host-is-off",
            help="Confirm that the source host is powered off. If it is still running, the VM "
            "will run twice (split brain).",
        ),
    ],
    wait_timeout: Timeout = None,
) -> None:
    """Finish a migration whose source host is down.

    Use this when the target has a complete copy of the VM and the source does not respond. The VM
    resumes on the target node. Fence the source host first: check that it is off, or cut its power.

    Examples:
        blixard operation resolve web1 --host-is-off
    """
    operation = await session.client.resolve_operation(
        await _resolve_id(session, which), host_is_off=True
    )
    with watch_operations(session, wait_timeout) as watch:
        operation = await watch.wait_completed(operation)
    session.show_result(operation, f"{operation.name} runs on {operation.target}")


async def _resolve_id(session: Session, reference: str) -> str:
    """Return the ID of the operation that `reference` selects.

    `reference` is an ID, or the name of a VM, node or bucket, which selects its newest operation.
    A VM's migration is preferred to a newer backup, unless only the backup is running.
    """
    if _ID.fullmatch(reference):
        return reference
    operations = tuple(
        sorted(
            await _all_operations(session, vm=reference),
            key=lambda operation: (operation.state in ENDED, operation.kind in BACKUP_KINDS),
        )
    )
    operations = operations or tuple(
        filter(is_multi_vm, await session.client.operations(node=reference))
    )
    operations = operations or tuple(
        operation
        for operation in await _all_operations(session)
        if (operation.kind, operation.store) == (OperationKind.OFFSITE_COPY, reference)
    )
    if not operations:
        why = f"there is no operation {reference}, and no VM or node of that name has an operation"
        raise BlixardError(Code.NOT_FOUND, why)
    return operations[0].id


async def _all_operations(session: Session, **filters: Any) -> tuple[Operation, ...]:
    return await session.client.operations(**filters, with_backups=True, with_offsite=True)
