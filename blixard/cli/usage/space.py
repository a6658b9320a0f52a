"""``blixard space``: lists the space of disks, snapshots and replicas."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.completion import node_names, pool_names, vm_names
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.session import Session
from blixard.cli.views.space import space_table
from blixard.model.pool import stored_pool_name
from blixard.model.requests import DiskSpaceKind


@command("space", watchable=True)
async def space(
    session: Session,
    names: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[NAME]...", help="Names of VMs. Default: all VMs.", autocompletion=vm_names
        ),
    ] = None,
    *,
    kind: Annotated[
        list[DiskSpaceKind] | None, typer.Option(help="Filter by kind. Repeatable.")
    ] = None,
    node: Annotated[
        str, typer.Option(metavar="NODE", help="Filter by node.", autocompletion=node_names)
    ] = "",
    pool: Annotated[
        str, typer.Option(metavar="POOL", help="Filter by storage pool.", autocompletion=pool_names)
    ] = "",
    tenant: TenantFilter = "",
    limit: Annotated[
        int, typer.Option(min=0, metavar="COUNT", help="Number of entries to show. 0 shows all.")
    ] = 0,
) -> None:
    """List the space that disks and snapshots use.

    Root disks, volumes, snapshots and replicas are listed, largest first. A disk's space includes
    its snapshots. A snapshot's space is what its deletion would free. See
    docs/operations/monitoring.md.

    Examples:
        blixard space --node node2 --limit 10
        blixard space --kind snapshot
        blixard space web1 -o json
    """
    reply = await session.client.disk_space(
        kinds=kind or (), vm_names=names or (), node=node, pool=pool, tenant=tenant, limit=limit
    )
    # The API's filters match nothing for a misspelled name. These calls fail with NOT_FOUND.
    for name in sorted(set(names or ()) - {entry.vm for entry in reply.entries}):
        await session.client.vm(name)
    if not reply.entries and stored_pool_name(pool):
        await session.client.pool(pool)
    session.show(reply, lambda: space_table(reply))
    if reply.missing_nodes:
        nodes = ", ".join(reply.missing_nodes)
        session.print_warning(f"blixard: warning: no sizes from {nodes}, which did not answer")
