"""``blixard cluster join`` and ``leave``, which run on the host that changes its cluster."""

from __future__ import annotations

import asyncio
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import host_and_port, seconds, text_file
from blixard.cli.views.members import members_details
from blixard.model.errors import BlixardError, Code

LOOK_SECONDS = 0.5
WAIT_SECONDS = 300


def add_to(app: typer.Typer) -> None:
    """Register the commands in their group."""
    command(app, "join")(join)
    command(app, "leave", asks="Have this host begin a cluster of its own")(leave)


async def join(
    session: Session,
    addresses: Annotated[
        list[str],
        typer.Argument(
            metavar="ADDRESS",
            help="HOST:PORT of members, as n1:8001; one that answers is enough.",
        ),
    ],
    enrolment: Annotated[
        str,
        typer.Option(
            "--token-file",
            parser=text_file,
            metavar="FILE",
            help="What blixard cluster token create wrote; - is standard input.",
        ),
    ],
    timeout: Annotated[  # noqa: ASYNC109 - a command-line option
        int | None,
        typer.Option(
            parser=seconds,
            metavar="TIME",
            help="How long to wait until it is a member. Default: 5m.",
        ),
    ] = None,
) -> None:
    """Have this host join a cluster, and wait until it is a member.

    Run it on the new host. Its daemon must have no VMs, volumes and images, and be alone; it
    starts anew. Its API tokens end: those of the cluster count from then on.
    """
    made = await session.client.enter_cluster(
        list(map(host_and_port, addresses)), enrolment.strip()
    )
    session.note(f"{made.name} joins cluster {made.cluster_id}; its daemon starts anew")
    try:
        async with asyncio.timeout(timeout or WAIT_SECONDS):
            while True:
                if await _serves_in(session, made.cluster_id):
                    break
                await asyncio.sleep(LOOK_SECONDS)  # poll, because the daemon is restarting
    except TimeoutError as error:
        raise BlixardError(
            Code.DEADLINE_EXCEEDED,
            f"{made.name} was admitted, but does not serve yet: journalctl -u blixardd says why",
        ) from error
    seen = await session.client.members()
    session.show(seen, lambda: "" if session.settings.quiet else members_details(seen))


async def leave(
    session: Session,
    removed: Annotated[
        bool,
        typer.Option("--removed", help="The others have removed it, and it did not hear of that."),
    ] = False,
    data_lost: Annotated[
        bool,
        typer.Option("--data-lost", help="Give up its VMs, volumes, images and replicas."),
    ] = False,
) -> None:
    """Have this host begin a cluster of its own, after the others have removed it.

    First, on another member: blixard cluster remove. To join the same cluster again, this is not
    needed.
    """
    await session.client.leave_cluster(removed=removed, data_lost=data_lost)
    session.say("this host leaves its cluster; its daemon starts anew")


async def _serves_in(session: Session, cluster_id: str) -> bool:
    """Return whether the daemon is healthy again, as a member of the given cluster.

    :raises BlixardError: if the daemon came back in its old cluster.
    """
    try:
        if not (await session.client.health()).healthy:
            return False
        found = (await session.client.status()).cluster_id
    except BlixardError as error:
        if error.code not in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
            raise
        return False
    if found != cluster_id:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "this host stayed what it was, because somebody used it meanwhile: its log says more",
        )
    return True
