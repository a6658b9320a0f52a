"""``blixard cluster balance``: migrates VMs to even out the load across the nodes."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.migration.drain import AtOnce, Deadline, Detach, followed


def add_to(app: typer.Typer) -> None:
    """Register the command in its group."""

    @command(app, "balance")
    async def balance(
        session: Session,
        dry_run: Annotated[
            bool, typer.Option("--dry-run/--apply", help="Say which VMs would move, or move them.")
        ],
        moves: Annotated[
            int,
            typer.Option(
                "--moves", min=0, metavar="N", help="At most so many. Default: as many as help."
            ),
        ] = 0,
        at_once: AtOnce = 0,
        deadline: Deadline = None,
        detach: Detach = False,
    ) -> None:
        """Move a few VMs for the load of the nodes to be more even, each for a reason.

        What VMs want of their nodes is kept to. While a node is drained nothing moves: its VMs are
        to return.
        """
        reply = await session.client.balance_cluster(
            moves=moves, at_once=at_once, deadline_seconds=deadline or 0, dry_run=dry_run
        )
        nothing = "the load is even: no move would help enough"
        await followed(session, reply, nothing, dry_run=dry_run, detach=detach)
