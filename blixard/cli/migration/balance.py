"""``blixard cluster balance``: migrates VMs to even out the load across the nodes."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.migration.drain import Concurrency, Deadline, Detach, show_and_follow


@command("cluster balance")
async def balance(
    session: Session,
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run/--apply", help="Show the planned migrations, or carry them out."),
    ],
    moves: Annotated[
        int,
        typer.Option(
            "--moves",
            min=0,
            metavar="N",
            help="Maximum number of migrations. Default: all that improve the balance.",
        ),
    ] = 0,
    at_once: Concurrency = 0,
    deadline: Deadline = None,
    detach: Detach = False,
    by_load: Annotated[
        bool,
        typer.Option(
            "--by-load",
            help="Relieve the nodes with a sustained high CPU or memory usage, instead of evening "
            "out the allocated memory.",
        ),
    ] = False,
) -> None:
    """Rebalance the cluster by migrating VMs between nodes.

    The plan gives a reason for each migration, and respects the VMs' placement rules. Nothing is
    migrated while a node is drained, because the VMs that left that node are expected to migrate
    back.

    Examples:
        blixard cluster balance --dry-run
        blixard cluster balance --apply --moves 3
        blixard cluster balance --by-load --dry-run
    """
    reply = await session.client.balance_cluster(
        moves=moves,
        at_once=at_once,
        deadline_seconds=deadline or 0,
        dry_run=dry_run,
        by_load=by_load,
    )
    nothing = "the cluster is balanced: no migration would improve it enough"
    if by_load:
        nothing = "no node is overloaded, or no migration would relieve it"
    await show_and_follow(session, reply, nothing, dry_run=dry_run, detach=detach)
