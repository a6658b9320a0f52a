"""``blixard status`` and ``blixard version``."""

from __future__ import annotations

import typer
from msgspec.structs import replace

import blixard
from blixard.cli.base.failures import FAILED
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.views.records import cluster_details
from blixard.model.cluster import Member
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import GetClusterStatusReply


@command("status")
async def status(session: Session) -> None:
    """Show an overview of the cluster's health.

    The exit code is 1 if the cluster is not ready, and 3 if the daemon is unreachable. For Raft
    roles and quorum, use 'blixard cluster status'.

    Examples:
        blixard status
    """
    health = await session.client.health()
    cluster = GetClusterStatusReply()
    members: tuple[Member, ...] = ()
    try:
        cluster = await session.client.status()
        members = await _list_members(session)
    except BlixardError as error:
        if error.code is not Code.UNAVAILABLE:
            raise
        # If the node is healthy but cannot read the cluster's status, the node is partitioned or
        # the cluster has lost quorum.
        if health.healthy:
            health = replace(health, healthy=False, message=error.message)
    session.show(
        {
            "ready": health.healthy,
            "message": health.message,
            "cluster": cluster,
            "members": members,
        },
        lambda: "" if session.settings.quiet else cluster_details(cluster, health, members),
    )
    if not health.healthy:
        raise typer.Exit(FAILED)


async def _list_members(session: Session) -> tuple[Member, ...]:
    """Return the members, or an empty tuple if the daemon does not support listing them."""
    try:
        return (await session.client.members()).members
    except BlixardError as error:
        if error.code is not Code.UNSUPPORTED:
            raise
        return ()


@command("version")
async def version(session: Session) -> None:
    """Show the version of this program.

    Examples:
        blixard version
    """
    session.show({"version": blixard.__version__}, lambda: f"blixard {blixard.__version__}\n")
