"""``blixard top``: shows the usage of the hosts and of the busiest VMs."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.completion import node_names, vm_names
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.session import Session
from blixard.cli.views.usage import format_usage
from blixard.model.requests import UsageOrder


@command("top", watchable=True)
async def top(
    session: Session,
    names: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[NAME]...", help="Names of VMs. Default: all VMs.", autocompletion=vm_names
        ),
    ] = None,
    *,
    node: Annotated[
        str,
        typer.Option(metavar="NODE", help="Filter by node.", autocompletion=node_names),
    ] = "",
    tenant: TenantFilter = "",
    sort: Annotated[UsageOrder, typer.Option(help="Order of the VMs.")] = UsageOrder.CPU,
    limit: Annotated[
        int, typer.Option(min=0, metavar="COUNT", help="Number of VMs to show. 0 shows all.")
    ] = 20,
) -> None:
    """Show the CPU, memory, disk and network usage.

    The values are averages over the last 10 seconds, for each host and for the running VMs. A CPU
    usage of 100% means that all CPUs of the host or VM are busy. See docs/operations/monitoring.md.

    Examples:
        blixard top --watch
        blixard top --node node2 --sort disk --limit 5
        blixard top web1 web2 -o json
    """
    reply = await session.client.list_usage(
        vm_names=names or (), node=node, tenant=tenant, order=sort, limit=limit
    )
    if session.settings.quiet:
        session.show(reply, lambda: "".join(f"{vm.name}\n" for vm in reply.vms))
    else:
        session.show(reply, lambda: format_usage(reply))
    if reply.missing_nodes:
        session.print_warning(
            f"blixard: warning: no usage from {', '.join(reply.missing_nodes)}: a node reports "
            "none while it is unreachable"
        )
