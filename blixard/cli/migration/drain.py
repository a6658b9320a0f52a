"""``blixard node drain``, ``plan`` and ``return``: migrate a node's VMs away and back."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.cluster.node import Name, Reason
from blixard.cli.views.drain import Told, goes_on, plan_text
from blixard.cli.views.follow import watching
from blixard.cli.views.operations import outcome
from blixard.model.operation import Operation, Unmovable
from blixard.model.requests import PlanReply, Returning

AtOnce = Annotated[
    int,
    typer.Option(
        "--at-once",
        min=0,
        metavar="N",
        help="So many VMs move at a time. Default: as many as the nodes' settings allow.",
    ),
]
Deadline = Annotated[
    int | None,
    typer.Option(
        "--deadline",
        parser=seconds,
        metavar="TIME",
        help="It fails where it takes longer: 30m, 2h. Default: it takes its time.",
    ),
]
DryRun = Annotated[
    bool, typer.Option("--dry-run", help="Only say what would be done, and how long.")
]
Detach = Annotated[bool, typer.Option("--detach", help="Do not wait until it is done.")]
AllVms = Annotated[
    bool, typer.Option("--all", help="VMs that are off go too, as before the node leaves.")
]


def add_to(app: typer.Typer) -> None:
    """Add the commands to ``blixard node``."""

    @command(app, "drain")
    async def drain(
        session: Session,
        name: Name,
        unmovable: Annotated[
            Unmovable,
            typer.Option(
                "--unmovable",
                help="What to do where a VM cannot move: begin nothing, shut it down until the "
                "node is back, or leave it there.",
            ),
        ] = Unmovable.REFUSE,
        reason: Reason = "",
        at_once: AtOnce = 0,
        deadline: Deadline = None,
        all_vms: AllVms = False,
        force: Annotated[
            bool, typer.Option("--force", help="Though VMs had better not move as things are.")
        ] = False,
        dry_run: DryRun = False,
        detach: Detach = False,
    ) -> None:
        """Move all guests of a node elsewhere, and have it take no new ones.

        They go on running. It belongs to the cluster: it goes on when this command ends, and the
        same command attaches to it again.

        Example: blixard node drain node1 --reason "new kernel" && ssh node1 reboot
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
        nothing = f"no guest is on {name}: it {'would be' if dry_run else 'is'} cordoned"
        await followed(session, reply, nothing, dry_run=dry_run, detach=detach)

    @command(app, "plan")
    async def plan(session: Session, name: Name, all_vms: AllVms = False) -> None:
        """Say where each guest of a node would go if it were drained now, and why.

        Where one cannot move, that is said as well.
        """
        session.member = name
        reply = await session.client.drain_node(
            name, unmovable=Unmovable.LEAVE, all_vms=all_vms, dry_run=True
        )
        await followed(session, reply, f"no guest is on {name}", dry_run=True)

    @command(app, "return")
    async def return_(
        session: Session,
        name: Name,
        all_vms: Annotated[
            bool,
            typer.Option(
                "--all", help="Those too that no node was named for, if a drain moved them."
            ),
        ] = False,
        uncordon: Annotated[
            bool, typer.Option("--uncordon", help="Have the node take VMs again first.")
        ] = False,
        at_once: AtOnce = 0,
        deadline: Deadline = None,
        dry_run: DryRun = False,
        detach: Detach = False,
    ) -> None:
        """Bring VMs back to their node: those that were put on it by name.

        Who cannot come is named, and stays where it is.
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
        await followed(
            session, reply, f"no VM is to return to {name}", dry_run=dry_run, detach=detach
        )


async def followed(
    session: Session, reply: PlanReply, nothing: str, *, dry_run: bool, detach: bool = False
) -> None:
    """Show an operation on several VMs, and follow it to its end unless `detach` or `dry_run`.

    :param nothing: the message to print if no VM has to migrate.
    :raises BlixardError: if the operation fails.
    """
    planned = reply.operation
    if planned is None:
        session.result(reply, nothing)
        return
    if dry_run and not planned.id:
        session.show(planned, lambda: "" if session.settings.quiet else plan_text(planned))
        return
    operation = planned
    if not reply.changed:
        session.note(f"that is under way already, as operation {operation.id}")
    if detach or dry_run:
        session.result(operation, goes_on(operation))
        return
    vms = Told()

    def tell(now: Operation) -> None:
        for line in vms.lines(now):
            session.say(line)

    with watching(session, None, tell) as watch:
        operation = await watch.end(operation)
    session.result(operation, outcome(operation))
