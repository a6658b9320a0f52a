"""``blixard cluster placement``: shows and changes the overcommit limits and the strategy."""

from __future__ import annotations

from typing import Annotated

import msgspec
import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs
from blixard.cli.base.values import size_mib
from blixard.cli.views.nodes import node_table
from blixard.model.cluster import Node
from blixard.model.placement import PlacementRules, Strategy
from blixard.model.requests import PlacementRulesReply

_STRATEGIES = {
    Strategy.MOST_FREE: "the node with the most memory free",
    Strategy.LEAST_FREE: "the fullest node that has room",
    Strategy.SPREAD: "the node with the fewest VMs",
}


def add_to(app: typer.Typer) -> None:
    """Register the command in its group."""
    command(app, "placement")(placement)


async def placement(
    session: Session,
    memory_overcommit: Annotated[
        float | None,
        typer.Option(
            min=0.1, max=100, metavar="FACTOR", help="Guests may have so much of a node's memory."
        ),
    ] = None,
    cpu_overcommit: Annotated[
        float | None,
        typer.Option(
            min=0.1, max=1000, metavar="FACTOR", help="So many virtual CPUs for each real one."
        ),
    ] = None,
    host_memory: Annotated[
        int | None,
        typer.Option(
            parser=size_mib, metavar="SIZE", help="Memory of each node that guests never get."
        ),
    ] = None,
    free_disk: Annotated[
        float | None,
        typer.Option(min=0, max=90, metavar="PERCENT", help="So much of each disk stays free."),
    ] = None,
    strategy: Annotated[
        Strategy | None, typer.Option(help="Which of the nodes with room gets a new VM.")
    ] = None,
    enforce: Annotated[
        bool | None,
        typer.Option(
            "--enforce/--no-enforce", help="Refuse what does not fit, or only warn of it."
        ),
    ] = None,
) -> None:
    """Show how full nodes may be and which of them gets a VM, or change it.

    Who sets a limit enforces all of them, unless --no-enforce is given. Guests that are on run on,
    however full their node is.
    """
    given = {
        "memory_per_mille": _per_mille(memory_overcommit, 1000),
        "cpus_per_mille": _per_mille(cpu_overcommit, 1000),
        "host_memory_mib": host_memory,
        "free_disk_per_mille": _per_mille(free_disk, 10),
        "strategy": strategy,
        "enforced": enforce,
    }
    changes = {key: value for key, value in given.items() if value is not None}
    client = session.client
    if changes:
        wanted = msgspec.structs.replace(PlacementRules(), **changes)
        reply = await client.set_placement_rules(wanted, list(changes))
        if not reply.changed:
            session.note("the rules are as they were")
    else:
        reply = await client.placement_rules()
    nodes = (await client.nodes()).nodes
    session.show(reply, lambda: "" if session.settings.quiet else _details(reply, nodes))


def _per_mille(value: float | None, unit: int) -> int | None:
    return None if value is None else round(value * unit)


def _details(reply: PlacementRulesReply, nodes: tuple[Node, ...]) -> str:
    rules = reply.rules
    own = f"{rules.host_memory_mib} MiB that are the host's"
    lines = (
        ("a new VM goes to", _STRATEGIES[rules.strategy]),
        ("memory for guests", f"{rules.memory_per_mille / 1000:g} times a node's, without {own}"),
        ("virtual CPUs", f"{rules.cpus_per_mille / 1000:g} for each real one"),
        ("disk kept free", f"{rules.free_disk_per_mille / 10:g} %"),
        (
            "what does not fit",
            "is refused" if rules.enforced else "gets a warning, until a limit is set",
        ),
    )
    return "\n".join((pairs(lines), node_table(nodes)))
