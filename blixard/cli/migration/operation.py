"""``blixard operation``: lists, follows, cancels and resolves long-running operations."""

from __future__ import annotations

import re
from typing import Annotated

import typer

from blixard.cli.base.completion import node_names, operation_ids, vm_names
from blixard.cli.base.options import OfTenant, command
from blixard.cli.base.progress import waiting
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.base.wait import limit
from blixard.cli.views.drain import Told, title
from blixard.cli.views.follow import watching
from blixard.cli.views.operations import (
    is_plan,
    operation_details,
    operation_table,
    outcome,
    step_line,
)
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import ENDED, Operation, OperationState

app = typer.Typer(help="Watch and end operations: moves of VMs, drains of nodes.")

Which = Annotated[
    str,
    typer.Argument(
        metavar="ID", help="Its id, or the name of its VM or node.", autocompletion=operation_ids
    ),
]
Patience = Annotated[
    int | None,
    typer.Option("--timeout", parser=seconds, metavar="TIME", help="How long to wait: 90s, 1h."),
]
_ID = re.compile(r"[0-9a-f]{8}")


@command(app, "list")
async def list_(
    session: Session,
    vm: Annotated[
        str, typer.Option(metavar="VM", help="Only those of this VM.", autocompletion=vm_names)
    ] = "",
    node: Annotated[
        str,
        typer.Option(metavar="NODE", help="Only from or to this node.", autocompletion=node_names),
    ] = "",
    running: Annotated[
        bool, typer.Option("--running", help="Without those that are over.")
    ] = False,
    tenant: OfTenant = "",
) -> None:
    """List operations, the newest first."""
    found = await session.client.operations(vm=vm, node=node, running=running, tenant=tenant)
    session.show_list(found, [operation.id for operation in found], lambda: operation_table(found))


@command(app, "show")
async def show(session: Session, which: Which) -> None:
    """Show everything about an operation."""
    operation = await session.client.operation(await _id(session, which))
    session.show(operation, lambda: operation_details(operation))


@command(app, "follow")
async def follow(session: Session, which: Which, patience: Patience = None) -> None:
    """Watch an operation to its end. Ctrl-C ends the watching alone."""
    operation = await session.client.operation(await _id(session, which))
    reported: list[tuple[OperationState, str]] = []
    vms = Told()

    def tell(now: Operation) -> None:
        for line in vms.lines(now):
            session.say(line)
        if (now.state, now.message) not in reported[-1:] and now.state not in ENDED:
            reported.append((now.state, now.message))
            session.result(now, step_line(now))

    with watching(session, patience, tell) as watch:
        operation = await watch.end(operation)
    session.result(operation, outcome(operation))


@command(app, "cancel")
async def cancel(
    session: Session,
    which: Which,
    wait: Annotated[
        bool, typer.Option("--wait/--no-wait", help="Wait until everything is as before.")
    ] = True,
    patience: Patience = None,
) -> None:
    """End an operation: its VM stays where it is. Too late once its guest has gone over.

    Of one with several VMs nothing new begins; a node that was being drained takes VMs again.
    """
    operation = await session.client.cancel_operation(await _id(session, which))
    if operation.waits_for:
        session.note(step_line(operation))
    if wait:
        with waiting(f"cancelling {operation.id}", quiet=session.settings.quiet):
            operation = await session.client.wait_operation(
                operation.id, timeout_seconds=limit(patience)
            )
        if operation.state is OperationState.COMPLETED:
            raise BlixardError(
                Code.FAILED_PRECONDITION, f"that came too late: {outcome(operation)}"
            )
    if is_plan(operation):
        session.result(operation, outcome(operation) if wait else f"{title(operation)} is to end")
        return
    verb = "stays" if wait else "is to stay"
    session.result(operation, f"{operation.name} {verb} on {operation.source}")


@command(
    app,
    "resolve",
    asks=(
        "If the host that it came from is not off, two copies of the VM run from now on, under the "
        "same addresses, on disks that nobody can join again. Is that host off, and shall the VM "
        "of operation {which} go on at its target"
    ),
)
async def resolve(
    session: Session,
    which: Which,
    host_is_off: Annotated[
        bool,
        typer.Option("--host-is-off", help="You know that the host that it came from is off."),
    ],
    patience: Patience = None,
) -> None:
    """Let a VM go on whose copy is whole at its target, while its source does not answer.

    Look at the host itself, or cut its power. If it runs, two copies of the VM do.
    """
    operation = await session.client.resolve_operation(await _id(session, which), host_is_off=True)
    with watching(session, patience) as watch:
        operation = await watch.end(operation)
    session.result(operation, f"{operation.name} runs on {operation.target}")


async def _id(session: Session, which: str) -> str:
    """Return an operation's ID, given the ID itself, or a VM or node for its newest operation."""
    if _ID.fullmatch(which):
        return which
    found = await session.client.operations(vm=which)
    found = found or tuple(filter(is_plan, await session.client.operations(node=which)))
    if not found:
        why = f"there is no operation {which}, nor one of such a VM or node"
        raise BlixardError(Code.NOT_FOUND, why)
    return found[0].id
