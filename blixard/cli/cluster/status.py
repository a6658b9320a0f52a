"""``blixard status`` and ``blixard version``."""

from __future__ import annotations

import asyncio
from typing import Annotated

import typer
from msgspec.structs import replace

import blixard
from blixard.cli.base.failures import FAILED
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.views.problems import count_problems, problem_list
from blixard.cli.views.records import cluster_details
from blixard.model.cluster import Member
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import GetClusterStatusReply, ListProblemsReply

ELECTION_SECONDS = 5.0
"""How long to wait for the status on a node without a leader, in case an election is running."""


@command("status")
async def status(
    session: Session,
    show_all: Annotated[
        bool, typer.Option("--all", help="Show more than five problems of each kind.")
    ] = False,
) -> None:
    """Show the cluster's health and its problems.

    Each problem comes with a remedy: see docs/operations/problems.md. Problems are also listed
    without quorum.

    The exit code is 1 if the cluster is not ready, and 3 if the daemon is unreachable. Other
    problems do not affect it. For Raft roles and quorum, use 'blixard cluster status'.

    Examples:
        blixard status
    """
    health = await session.client.health()
    found, summary = await _list_problems(session)
    lacks_quorum = found is not None and found.lacks_quorum
    cluster = GetClusterStatusReply()
    members: tuple[Member, ...] = ()
    failure = ""
    try:
        async with asyncio.timeout(ELECTION_SECONDS if lacks_quorum else None):
            cluster = await session.client.status()
        members = (await session.client.members()).members
    except TimeoutError:
        failure = "the node has no leader: it is partitioned, or the cluster has lost quorum"
    except BlixardError as error:
        if error.code is not Code.UNAVAILABLE and not lacks_quorum:
            raise
        failure = error.message
    if failure and health.healthy:
        health = replace(health, healthy=False, message=failure)
    if lacks_quorum and not failure:
        found, summary = await _list_problems(session)

    def text() -> str:
        listing = problem_list(found, show_all=show_all) if found else ""
        return cluster_details(cluster, health, members, summary) + (listing and f"\n{listing}")

    session.show(
        {
            "ready": health.healthy,
            "message": health.message,
            "cluster": cluster,
            "members": members,
            "problems": found.problems if found else None,
            "omitted_problems": found.omitted if found else {},
        },
        lambda: "" if session.settings.quiet else text(),
    )
    if not health.healthy:
        raise typer.Exit(FAILED)


async def _list_problems(session: Session) -> tuple[ListProblemsReply | None, str]:
    """Return the problems and their count, or None and the reason why they are unknown."""
    try:
        reply = await session.client.problems()
    except BlixardError as error:  # the daemon is starting, or a policy forbids the call
        return None, f"unknown: {error.message}"
    return reply, count_problems(reply)


@command("version")
async def version(session: Session) -> None:
    """Show the version of this program.

    Examples:
        blixard version
    """
    session.show({"version": blixard.__version__}, lambda: f"blixard {blixard.__version__}\n")
