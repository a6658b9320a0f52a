"""``blixard cluster load``: shows the status of load balancing."""

from __future__ import annotations

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.views.balancing import describe_status


@command("cluster load")
async def load(session: Session) -> None:
    """Show node load and the recommended migrations.

    The leader evaluates the load once a minute, if load balancing is enabled with
    'blixard cluster placement --balance-mode'. The output also lists the latest automatic
    migrations with their reasons. See docs/guides/placement.md.

    Examples:
        blixard cluster load
    """
    reply = await session.client.balancing_status()
    session.show(reply, lambda: describe_status(reply))
