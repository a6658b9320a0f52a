"""``blixard node drain``, ``plan`` and ``return``: migrate a node's VMs away and back."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.cluster.node import Name, Reason
from blixard.cli.views.drain import StepReporter, format_still_running, plan_text
from blixard.cli.views.follow import watch_operations
from blixard.cli.views.operations import format_outcome
from blixard.cli.vm.volume_moves import wait_for_departures
from blixard.model.operation import Operation, Unmovable
from blixard.model.requests import PlanReply, Returning

Concurrency = Annotated[
    int,
    typer.Option(
        "--at-once",
        min=0,
        metavar="N",
        help="Maximum number of concurrent migrations. Default: as many as the nodes' "
        "settings allow.",
    ),
]
Deadline = Annotated[
    int | None,
    typer.Option(
        "--deadline",
        parser=seconds,
        metavar="TIME",
        help="Fail the operation if it takes longer than this, such as 30m or 2h. Default: "
        "no deadline.",
    ),
]
DryRun = Annotated[
    bool,
    typer.Option("--dry-run", help="Show the plan and its estimated duration. Change nothing."),
]
Detach = Annotated[
    bool,
    typer.Option("--detach", help="Return immediately. The operation continues in the cluster."),
]
AllVms = Annotated[
    bool, typer.Option("--all", help="Include stopped VMs and detached volumes, to empty the node.")
]


@command(
    "node drain",
    option_groups={
        "VM selection options": "--all --unmovable --force",
        "Limit options": "--at-once --deadline",
    },
)
async def drain(
    session: Session,
    name: Name,
    unmovable: Annotated[
        Unmovable,
        typer.Option(
            "--unmovable",
            help="What to do if a VM cannot migrate: refuse the drain, shut the VM down until "
            "the node is uncordoned, or leave it running on the node.",
        ),
    ] = Unmovable.REFUSE,
    reason: Reason = "",
    at_once: Concurrency = 0,
    deadline: Deadline = None,
    all_vms: AllVms = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Migrate even if advisory checks fail. A target node may then run short of "
            "memory.",
        ),
    ] = False,
    dry_run: DryRun = False,
    detach: Detach = False,
) -> None:
    """Cordon a node and live-migrate its VMs to other nodes.

    The drain continues in the cluster if you interrupt this command. Run the same command again to
    see the drain's progress. After the maintenance, run 'blixard node return NODE --uncordon'.

    Examples:
        blixard node drain node1 --dry-run
        blixard node drain node1 --reason 'new kernel' --deadline 30m
    """
    session.member = name
    reply = await session.client.drain_node(
        name,
        reason=reason,
        unmovable=unmovable,
        at_once=at_once,
        deadline_seconds=deadline or 0,
        force=force,
        all_vms=all_vms,
        dry_run=dry_run,
    )
    nothing = f"no guest is running on {name}: the node {'would be' if dry_run else 'is'} cordoned"
    await show_and_follow(session, reply, nothing, dry_run=dry_run, detach=detach)
    if all_vms and not (dry_run or detach):
        await wait_for_departures(session, name)
        if session.is_text_output and not await session.client.volumes(node=name):
            session.print_status(f"{name} has no volumes left")


@command("node plan")
async def plan(session: Session, name: Name, all_vms: AllVms = False) -> None:
    """Show where a drain would migrate each VM, and why.

    The plan also lists the VMs that cannot migrate. Nothing is changed.

    Examples:
        blixard node plan node1
    """
    session.member = name
    reply = await session.client.drain_node(
        name, unmovable=Unmovable.LEAVE, all_vms=all_vms, dry_run=True
    )
    await show_and_follow(session, reply, f"no guest is running on {name}", dry_run=True)


@command("node return")
async def return_(
    session: Session,
    name: Name,
    all_vms: Annotated[
        bool,
        typer.Option(
            "--all",
            help="Also migrate back the VMs without a home node that the last drains moved away.",
        ),
    ] = False,
    uncordon: Annotated[bool, typer.Option("--uncordon", help="Uncordon the node first.")] = False,
    at_once: Concurrency = 0,
    deadline: Deadline = None,
    dry_run: DryRun = False,
    detach: Detach = False,
) -> None:
    """Migrate VMs back to a node after maintenance.

    By default, a VM migrates back only if this node is its home node. A VM gets a home node when it
    is placed explicitly, for example when it is created with --node. VMs that cannot migrate back
    are listed and keep running on their current node.

    Examples:
        blixard node return node1 --uncordon --all
    """
    session.member = name
    reply = await session.client.return_vms(
        name,
        which=Returning.ALL if all_vms else Returning.PINNED,
        uncordon=uncordon,
        at_once=at_once,
        deadline_seconds=deadline or 0,
        dry_run=dry_run,
    )
    nothing = f"no VM {'can' if reply.warnings else 'needs to'} return to {name}"
    await show_and_follow(session, reply, nothing, dry_run=dry_run, detach=detach)


async def show_and_follow(
    session: Session, reply: PlanReply, empty_message: str, *, dry_run: bool, detach: bool = False
) -> None:
    """Show an operation on several VMs, and follow it to its end unless `detach` or `dry_run`.

    :param empty_message: the message to print if no VM has to migrate.
    :raises BlixardError: if the operation fails.
    """
    for note in reply.notes if session.is_text_output else ():
        session.print_note(f"note: {note}")
    planned = reply.operation
    if planned is None:
        session.show_result(reply, empty_message)
        return
    if dry_run and not planned.id:
        session.show(planned, lambda: "" if session.settings.quiet else plan_text(planned))
        return
    operation = planned
    if not reply.changed:
        session.print_note(f"already in progress as operation {operation.id}")
    if detach or dry_run:
        session.show_result(operation, format_still_running(operation))
        return
    reporter = StepReporter()

    def on_update(update: Operation) -> None:
        for line in reporter.new_lines(update):
            session.print_status(line)

    with watch_operations(session, None, on_update) as watch:
        operation = await watch.wait_completed(operation)
    session.show_result(operation, format_outcome(operation))
