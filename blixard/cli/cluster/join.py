"""``blixard cluster join`` and ``leave``, which run on the host that joins or leaves."""

from __future__ import annotations

import asyncio
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import host_and_port, seconds, text_file
from blixard.cli.views.members import members_details
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import ListProblemsReply

POLL_SECONDS = 0.5
WAIT_SECONDS = 300


@command("cluster join")
async def join(
    session: Session,
    addresses: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="ADDRESS",
            help="HOST:PORT of nodes in the cluster, such as node1:8001. One reachable node is "
            "enough. Not needed if the token names a relay and this host has a home relay.",
        ),
    ] = None,
    *,
    enrolment: Annotated[
        str,
        typer.Option(
            "--token-file",
            parser=text_file,
            metavar="FILE",
            help="File with the token from 'blixard cluster token create'. Use - for standard "
            "input.",
        ),
    ],
    timeout: Annotated[  # noqa: ASYNC109 - a command-line option
        int | None,
        typer.Option(
            parser=seconds,
            metavar="TIME",
            help="Maximum time to wait for the host to join. Default: 5m.",
        ),
    ] = None,
) -> None:
    """Join this host to a cluster.

    Run this on the new host. Its daemon must be a single-node cluster without VMs, volumes or
    images. The daemon restarts. The host's own API tokens become invalid, and the cluster's tokens
    apply from then on.

    Examples:
        sudo blixard cluster join node1:8001 --token-file token
    """
    joined = await session.client.enter_cluster(
        list(map(host_and_port, addresses or ())), enrolment.strip()
    )
    session.print_note(
        f"{joined.name} is joining cluster {joined.cluster_id}; its daemon is restarting"
    )
    try:
        async with asyncio.timeout(timeout or WAIT_SECONDS):
            while True:
                if await _is_healthy_member(session, joined.cluster_id):
                    break
                await asyncio.sleep(POLL_SECONDS)  # poll, because the daemon is restarting
    except TimeoutError as error:
        raise BlixardError(
            Code.DEADLINE_EXCEEDED,
            f"{joined.name} was admitted, but its daemon is not ready yet; see journalctl -u "
            "blixardd",
        ) from error
    members = await session.client.members()
    session.show(
        members,
        lambda: "" if session.settings.quiet else members_details(members, ListProblemsReply()),
    )


@command("cluster leave", prompt="Make this host a new single-node cluster")
async def leave(
    session: Session,
    removed: Annotated[
        bool,
        typer.Option(
            "--removed",
            help="Confirm that the cluster has removed this node, although the node has not "
            "seen its removal. If it was not removed, the cluster loses a node.",
        ),
    ] = False,
    data_lost: Annotated[
        bool,
        typer.Option(
            "--data-lost",
            help="Leave even if the node has VMs, volumes, images or replicas. They are lost.",
        ),
    ] = False,
) -> None:
    """Turn a removed host into a new single-node cluster.

    First run 'blixard cluster remove' on another node. You do not need 'blixard cluster leave' if
    the removed host will rejoin the same cluster.

    Examples:
        sudo blixard cluster leave
    """
    await session.client.leave_cluster(removed=removed, data_lost=data_lost)
    session.print_status("this host is leaving its cluster; its daemon is restarting")


async def _is_healthy_member(session: Session, cluster_id: str) -> bool:
    """Return whether the daemon is healthy again, as a member of the given cluster.

    :raises BlixardError: if the daemon came back in its old cluster.
    """
    try:
        if not (await session.client.health()).healthy:
            return False
        current_id = (await session.client.status()).cluster_id
    except BlixardError as error:
        if error.code not in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
            raise
        return False
    if current_id != cluster_id:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "this host did not join, because it was used during the join; see journalctl "
            "-u blixardd",
        )
    return True
