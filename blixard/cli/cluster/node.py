"""``blixard node``: lists, shows, cordons and uncordons nodes."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.completion import node_names
from blixard.cli.base.options import command
from blixard.cli.base.precheck import missing_names
from blixard.cli.base.session import Session
from blixard.cli.views.nodes import node_details, node_table, state_line
from blixard.model.errors import BlixardError, Code

Name = Annotated[
    str, typer.Argument(metavar="NODE", help="Name of the node.", autocompletion=node_names)
]
Names = Annotated[
    list[str],
    typer.Argument(metavar="NODE...", help="Names of the nodes.", autocompletion=node_names),
]
Reason = Annotated[
    str, typer.Option("--reason", metavar="TEXT", help="Reason to show in 'blixard node list'.")
]


@command("node list", watchable=True)
async def list_(session: Session) -> None:
    """List nodes with their state, capacity and usage.

    Examples:
        blixard node list
    """
    nodes = (await session.client.nodes()).nodes
    session.show_list(nodes, [node.name for node in nodes], lambda: node_table(nodes))


@command("node show")
async def show(session: Session, name: Name) -> None:
    """Show the details of a node.

    Examples:
        blixard node show node1
    """
    session.member = name
    nodes = {node.name: node for node in (await session.client.nodes()).nodes}
    if name not in nodes:
        raise BlixardError(Code.NOT_FOUND, f"there is no node {name}", field="name")
    session.show(nodes[name], lambda: node_details(nodes[name]))


@command("node cordon")
async def cordon(
    session: Session,
    names: Names,
    reason: Reason = "",
    admit: Annotated[
        list[str] | None,
        typer.Option(
            metavar="VM", help="Exempt a VM from the cordon, to test the host. Repeatable."
        ),
    ] = None,
) -> None:
    """Stop placing and starting VMs on nodes.

    Running guests are not affected. To migrate them away, use 'blixard node drain'.

    Examples:
        blixard node cordon node1 --reason 'failing fan'
    """
    await _require_nodes(session, names)
    for name in names:
        session.member = name
        reply = await session.client.cordon_node(name, reason=reason, admitted_vms=admit or ())
        if reply.node is not None:
            session.show_result(reply.node, state_line(reply.node))


@command("node uncordon")
async def uncordon(session: Session, names: Names) -> None:
    """Allow nodes to accept VMs again.

    A drain in progress ends, and VMs that a drain shut down are started. VMs that migrated away
    stay on their new nodes: see 'blixard node return'. A host that is avoided because it has kept
    failing is trusted again.

    Examples:
        blixard node uncordon node1
    """
    await _require_nodes(session, names)
    for name in names:
        session.member = name
        reply = await session.client.uncordon_node(name)
        if reply.node is not None:
            session.show_result(reply.node, state_line(reply.node))


async def _require_nodes(session: Session, names: list[str]) -> None:
    """Raise NOT_FOUND for unknown nodes, before the command changes any node.

    A single name is not checked here, because the command's own call checks it.
    """

    async def node_list() -> list[str]:
        return [node.name for node in (await session.client.nodes()).nodes]

    if missing := await missing_names(names, node_list):
        session.member = missing[0]
        raise BlixardError(Code.NOT_FOUND, f"there is no node {', '.join(missing)}", field="name")
