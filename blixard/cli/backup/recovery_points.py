"""``blixard vm recovery-points``: lists all copies of a VM's data."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

import typer

from blixard.cli.backup.options import Name, Node
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.views.records import format_time
from blixard.model.recovery_point import (
    SEARCH_SECONDS,
    SEARCH_SECONDS_MAX,
    RecoveryPoint,
    best_point,
    describe_point,
)


@command("vm recovery-points")
async def recovery_points(
    session: Session,
    name: Name,
    node: Node = "",
    store_timeout: Annotated[
        int,
        typer.Option(
            metavar="SECONDS",
            min=1,
            max=SEARCH_SECONDS_MAX,
            help="How long to wait for backup stores and buckets.",
        ),
    ] = SEARCH_SECONDS,
) -> None:
    """List all copies of a VM's data, best first.

    The list has the VM's disks, replicas, old disks, backups and off-site backups. See
    docs/operations/recovery.md.

    Examples:
        blixard vm recovery-points web1
    """
    reply = await session.client.list_recovery_points(
        name, node=node, timeout_seconds=store_timeout
    )
    names = [point.id or point.node for point in reply.points]
    session.show_list(reply.points, names, lambda: _format_points(reply.points))


def _format_points(points: Sequence[RecoveryPoint]) -> str:
    rows = [
        (
            point.kind.replace("_", " "),
            point.store or point.node,
            point.id,
            format_time(point.at_ms) if point.at_ms else "",
            "yes" if point.reachable else "no",
            point.verdict.replace("_", " "),
            point.message,
        )
        for point in points
    ]
    headers = ("KIND", "LOCATION", "ID", "TIME", "REACHABLE", "VERDICT", "MESSAGE")
    best = best_point(points)
    summary = "none is both reachable and good" if best is None else describe_point(best)
    return f"{table(headers, rows)}\nbest recovery point: {summary}\n"
