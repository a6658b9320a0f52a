"""``blixard cluster ha``: shows and simulates automatic failover, and turns it on or off."""

from __future__ import annotations

import asyncio
from typing import Annotated

import typer
from msgspec.structs import replace

from blixard.cli.base.completion import node_names
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.wait import Wait
from blixard.cli.views import ha as views
from blixard.model.errors import BlixardError, Code

_DISARM_SECONDS = 30
_POLL_SECONDS = 0.25


@command("cluster ha status", watchable=True)
async def status(session: Session) -> None:
    """Show the leases of nodes and the protection of VMs.

    Examples:
        blixard cluster ha status
    """
    reply = await session.client.ha_status()
    session.show(reply, lambda: "" if session.settings.quiet else views.format_status(reply))


@command("cluster ha plan")
async def plan(
    session: Session,
    without: Annotated[
        str,
        typer.Option(
            metavar="NODE",
            help="Simulate the loss of this node only. Default: each node in turn.",
            autocompletion=node_names,
        ),
    ] = "",
) -> None:
    """Show where VMs would start if a host failed now.

    The plan lists the replica that each VM with high availability would use, the recent writes that
    the VM would lose, and the VMs that could not start. Nothing is changed.

    Examples:
        blixard cluster ha plan
        blixard cluster ha plan --without node2
    """
    reply = await session.client.ha_plan(without)
    session.show(reply, lambda: "" if session.settings.quiet else views.format_plan(reply))


@command("cluster ha arm")
async def arm(session: Session) -> None:
    """Resume automatic failover in the whole cluster.

    Automatic failover is on by default. It is off after 'blixard cluster ha disarm', and after the
    cluster was recovered from a loss of quorum.

    Examples:
        blixard cluster ha arm
    """
    reply = await session.client.set_ha_armed(True)
    session.show_result(reply, f"high availability is {'' if reply.changed else 'already '}armed")


@command("cluster ha disarm")
async def disarm(session: Session, wait: Wait = True) -> None:
    """Turn off automatic failover in the whole cluster.

    Until you run 'blixard cluster ha arm', no VM fails over, and a node that loses contact with the
    cluster neither freezes nor kills its guests. Use this before network maintenance. The
    command waits until every node has applied the change to its VMs.

    Examples:
        blixard cluster ha disarm
    """
    reply = await session.client.set_ha_armed(False)
    message = f"high availability is {'' if reply.changed else 'already '}disarmed"
    deadline = asyncio.get_running_loop().time() + _DISARM_SECONDS
    current = reply
    while wait and (pending := [node.name for node in current.nodes if node.armed_vms]):
        if asyncio.get_running_loop().time() > deadline:
            raise BlixardError(
                Code.DEADLINE_EXCEEDED,
                f"no VM fails over any more, but {', '.join(pending)} has not disarmed its VMs, so "
                "the guests there can still be fenced: check that the node is reachable",
            )
        await asyncio.sleep(_POLL_SECONDS)
        current = await session.client.ha_status()
    session.show_result(replace(current, changed=reply.changed), message)


@command("cluster ha end-wait")
async def end_wait(
    session: Session,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show the failovers, and change nothing.")
    ] = False,
) -> None:
    """Stop waiting for missing hosts, and fail their VMs over.

    After its shutdown or an outage of the whole cluster, a host gets extra time to return. Use this
    command if the host will not return. A replicated VM loses the writes that its replica lacks.
    The failover still waits until the host is fenced.

    Examples:
        blixard cluster ha end-wait --dry-run
        blixard cluster ha end-wait
    """
    reply = await session.client.end_failover_wait(dry_run=dry_run)
    session.show_result(reply, views.describe_ended_wait(reply, dry_run=dry_run))
