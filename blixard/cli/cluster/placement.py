"""``blixard cluster placement``: shows and changes the cluster's placement rules."""

from __future__ import annotations

from typing import Annotated

import msgspec
import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs
from blixard.cli.base.values import size_mib
from blixard.cli.views.balancing import describe_settings
from blixard.cli.views.nodes import node_table
from blixard.model.cluster import Node
from blixard.model.placement import BalanceMode, PlacementRules, Strategy
from blixard.model.requests import PlacementRulesReply

_STRATEGIES = {
    Strategy.MOST_FREE: "the node with the most free memory",
    Strategy.LEAST_FREE: "the fullest node that has capacity",
    Strategy.SPREAD: "the node with the fewest VMs",
}


@command(
    "cluster placement",
    option_groups={
        "Load balancing options": "--balance-mode --balance-threshold --balance-moves-per-hour"
    },
)
async def placement(
    session: Session,
    memory_overcommit: Annotated[
        float | None,
        typer.Option(
            min=0.1,
            max=100,
            metavar="FACTOR",
            help="Memory that guests can use, as a multiple of a node's memory. Above 1, a node "
            "can run out of memory.",
        ),
    ] = None,
    cpu_overcommit: Annotated[
        float | None,
        typer.Option(
            min=0.1, max=1000, metavar="FACTOR", help="Number of virtual CPUs per physical CPU."
        ),
    ] = None,
    host_memory: Annotated[
        int | None,
        typer.Option(
            parser=size_mib, metavar="SIZE", help="Memory to reserve for the host on each node."
        ),
    ] = None,
    free_disk: Annotated[
        float | None,
        typer.Option(
            min=0, max=90, metavar="PERCENT", help="Percentage of each node's disk to keep free."
        ),
    ] = None,
    strategy: Annotated[
        Strategy | None,
        typer.Option(help="How to choose among the nodes that have capacity for a new VM."),
    ] = None,
    enforce: Annotated[
        bool | None,
        typer.Option(
            "--enforce/--no-enforce", help="Refuse VMs that exceed the limits, or only warn."
        ),
    ] = None,
    balance_mode: Annotated[
        BalanceMode | None,
        typer.Option(help="Whether to recommend or to start migrations off overloaded nodes."),
    ] = None,
    balance_threshold: Annotated[
        int | None,
        typer.Option(
            min=20,
            max=100,
            metavar="PERCENT",
            help="Sustained CPU or memory usage from which a node is overloaded.",
        ),
    ] = None,
    balance_moves_per_hour: Annotated[
        int | None,
        typer.Option(
            min=1, max=60, metavar="N", help="Maximum number of automatic migrations per hour."
        ),
    ] = None,
) -> None:
    """Show or change overcommit, strategy and load balancing.

    Setting any limit turns on enforcement of all limits, so a VM that would exceed one is refused.
    Pass --no-enforce to get only a warning. Running guests are not affected, even on a node that
    exceeds the limits. See docs/guides/placement.md.

    Examples:
        blixard cluster placement
        blixard cluster placement --memory-overcommit 1.2 --strategy spread
        blixard cluster placement --balance-mode recommend
    """
    given = {
        "memory_per_mille": _per_mille(memory_overcommit, 1000),
        "cpus_per_mille": _per_mille(cpu_overcommit, 1000),
        "host_memory_mib": host_memory,
        "free_disk_per_mille": _per_mille(free_disk, 10),
        "strategy": strategy,
        "enforced": enforce,
        "balance_mode": balance_mode,
        "balance_threshold_percent": balance_threshold,
        "balance_moves_per_hour": balance_moves_per_hour,
    }
    changes = {key: value for key, value in given.items() if value is not None}
    client = session.client
    if changes:
        rules = msgspec.structs.replace(PlacementRules(), **changes)
        reply = await client.set_placement_rules(rules, list(changes))
        if not reply.changed:
            session.print_note("the placement rules are unchanged")
    else:
        reply = await client.placement_rules()
    nodes = (await client.nodes()).nodes
    session.show(reply, lambda: "" if session.settings.quiet else _details(reply, nodes))


def _per_mille(value: float | None, unit: int) -> int | None:
    return None if value is None else round(value * unit)


def _details(reply: PlacementRulesReply, nodes: tuple[Node, ...]) -> str:
    rules = reply.rules
    reserved = f"{rules.host_memory_mib} MiB reserved for the host"
    lines = (
        ("strategy", _STRATEGIES[rules.strategy]),
        (
            "memory for guests",
            f"{rules.memory_per_mille / 1000:g} times node memory, excluding {reserved}",
        ),
        ("virtual CPUs", f"{rules.cpus_per_mille / 1000:g} per physical CPU"),
        ("disk kept free", f"{rules.free_disk_per_mille / 10:g} %"),
        (
            "exceeding a limit",
            "is refused" if rules.enforced else "causes a warning, until a limit is set",
        ),
        ("load balancing", describe_settings(rules)),
    )
    return "\n".join((pairs(lines), node_table(nodes)))
