"""``blixard node lock``: manages the maintenance lock."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.views.records import format_time
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.requests import MaintenanceLockReply

Owner = Annotated[str, typer.Argument(metavar="OWNER", help="Name of the lock's owner.")]


@command("node lock show")
async def show(session: Session) -> None:
    """Show the owner of the maintenance lock.

    Examples:
        blixard node lock show
    """
    reply = await session.client.maintenance_lock()
    session.show(reply, lambda: _describe(reply) + "\n")


@command("node lock acquire")
async def acquire(
    session: Session,
    owner: Owner,
    nodes: Annotated[
        list[str] | None,
        typer.Option("--node", metavar="NODE", help="Node that will be down. Repeatable."),
    ] = None,
    reason: Annotated[str, typer.Option(metavar="TEXT", help="Reason to show to others.")] = "",
    ttl: Annotated[
        int | None,
        typer.Option(
            metavar="DURATION",
            parser=seconds,
            help="Let the lock expire if it is not renewed for this long. Default: never.",
        ),
    ] = None,
    allow_quorum_loss: Annotated[
        bool, typer.Option("--allow-quorum-loss", help="Do not check the quorum.")
    ] = False,
) -> None:
    """Acquire the lock that permits taking hosts down.

    The command fails if another owner holds the lock, or if the cluster would lose its quorum
    without the nodes. Repeat the command just before each disruptive step.

    Examples:
        blixard node lock acquire alice --node node2 --reason "new memory"
    """
    reply = await session.client.acquire_maintenance_lock(
        owner,
        nodes=nodes or (),
        reason=reason,
        ttl_seconds=ttl or 0,
        allow_quorum_loss=allow_quorum_loss,
    )
    session.show_result(reply, _describe(reply))


@command("node lock renew")
async def renew(session: Session, owner: Owner) -> None:
    """Keep the maintenance lock from expiring.

    The command fails if the owner no longer holds the lock.

    Examples:
        blixard node lock renew alice
    """
    reply = await session.client.renew_maintenance_lock(owner)
    session.show_result(reply, _describe(reply))


@command("node lock release")
async def release(session: Session, owner: Owner) -> None:
    """Release the maintenance lock of an owner.

    A rolling reboot that loses its lock stops before its next disruptive step.

    Examples:
        blixard node lock release alice
    """
    reply = await session.client.release_maintenance_lock(owner)
    if reply.lock is not None and not reply.changed:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"nothing was released, because {reply.lock.describe()}",
            reason=Reason.MAINTENANCE_LOCKED,
        )
    session.show_result(reply, _describe(reply))


def _describe(reply: MaintenanceLockReply) -> str:
    if reply.lock is None:
        return "the maintenance lock is free"
    text = f"{reply.lock.describe()}, acquired {format_time(reply.lock.acquired_at_ms)}"
    return f"{text}; the lock has expired" if reply.expired else text
