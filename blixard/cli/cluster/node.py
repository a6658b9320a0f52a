"""``blixard node``: lists, shows, cordons and uncordons nodes."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.completion import node_names
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.views.nodes import node_details, node_table, state_line
from blixard.model.errors import BlixardError, Code

app = typer.Typer(help="Empty nodes before their hosts are serviced, and fill them again.")

Name = Annotated[str, typer.Argument(metavar="NODE", help="Its name.", autocompletion=node_names)]
Names = Annotated[
    list[str], typer.Argument(metavar="NODE...", help="Their names.", autocompletion=node_names)
]
Reason = Annotated[str, typer.Option("--reason", metavar="TEXT", help="Why, for other people.")]


@command(app, "list")
async def list_(session: Session) -> None:
    """List the nodes: whether each takes VMs, and how full it is."""
    found = (await session.client.nodes()).nodes
    session.show_list(found, [node.name for node in found], lambda: node_table(found))


@command(app, "show")
async def show(session: Session, name: Name) -> None:
    """Show everything about a node."""
    session.member = name
    found = {node.name: node for node in (await session.client.nodes()).nodes}
    if name not in found:
        raise BlixardError(Code.NOT_FOUND, f"there is no node {name}", field="name")
    session.show(found[name], lambda: node_details(found[name]))


@command(app, "cordon")
async def cordon(session: Session, names: Names, reason: Reason = "") -> None:
    """Have nodes take no new VMs, and start none. Guests that are on there stay on."""
    for name in names:
        session.member = name
        reply = await session.client.cordon_node(name, reason=reason)
        if reply.node is not None:
            session.result(reply.node, state_line(reply.node))


@command(app, "uncordon")
async def uncordon(session: Session, names: Names) -> None:
    """Have nodes take VMs again, and start those that were shut down for a drain.

    A drain that is under way ends. VMs that are elsewhere stay there: see blixard node return.
    """
    for name in names:
        session.member = name
        reply = await session.client.uncordon_node(name)
        if reply.node is not None:
            session.result(reply.node, state_line(reply.node))
