"""``blixard network``: lists the networks for VMs. Also defines the --nic option."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Annotated

import typer
from msgspec.structs import replace

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.base.vm_fields import field_help
from blixard.model.base import Value
from blixard.model.cluster import Node
from blixard.model.forward import Forward
from blixard.model.syntax import parse
from blixard.model.vm import NAT_NETWORK, USER_NETWORK, NicSpec

_FORWARD = re.compile(r"(?:(.+):)?([0-9]{1,9}):([0-9]{1,9})(?:/tcp)?", re.IGNORECASE)
_KINDS = {USER_NETWORK: "built in: out only", NAT_NETWORK: "built in: NAT of the node"}


class Network(Value, frozen=True):
    """A network and the nodes that have it."""

    name: str
    kind: str
    nodes: tuple[str, ...]


def parse_nic(text: str) -> NicSpec:
    """Parse an interface from ``network=NAME,mac=MAC,address=ADDRESS``.

    :raises typer.BadParameter: if the text is invalid.
    """
    nic = NicSpec()
    for part in filter(None, text.split(",")):
        key, equals, value = (word.strip() for word in part.partition("="))
        if key in {"forward", "forwards"}:
            nic = replace(nic, forwards=(*(nic.forwards or ()), parse_forward(value)))
            continue
        if not equals or key not in NicSpec.__struct_fields__:
            raise typer.BadParameter(
                f"{text!r}: use one or more of network=NAME,mac=MAC,address=ADDRESS"
            )
        nic = replace(nic, **{key: parse.mac(value) if key == "mac" else value})
    return nic


def parse_forward(text: str) -> Forward:
    """Parse a port forward from ``[ADDRESS:]HOST_PORT:GUEST_PORT``, or raise BadParameter."""
    match = _FORWARD.fullmatch(text.strip())
    if match is None:
        raise typer.BadParameter(
            f"forward={text!r}: use [ADDRESS:]HOST_PORT:GUEST_PORT, such as 2222:22 or "
            "0.0.0.0:8080:80. Repeat forward= for each port. Only TCP is forwarded"
        )
    address = (match[1] or "").removeprefix("[").removesuffix("]")
    return Forward(host_address=address, host_port=int(match[2]), guest_port=int(match[3]))


Nics = Annotated[
    list[NicSpec] | None,
    typer.Option(
        "--nic",
        parser=parse_nic,
        metavar="network=NAME,mac=MAC,address=ADDRESS",
        help=f"{field_help('nics')} Give one --nic for every interface of the VM. Example: "
        "--nic network=nat,forward=2222:22 --nic network=lan,mac=52:54:00:12:34:56.",
    ),
]


@command("network list", watchable=True)
async def list_(session: Session) -> None:
    """List networks and the nodes that have them.

    Examples:
        blixard network list
    """
    networks = collect_networks((await session.client.nodes()).nodes)
    session.show_list(
        networks, [network.name for network in networks], lambda: network_table(networks)
    )


def collect_networks(nodes: Iterable[Node]) -> list[Network]:
    """Return the nodes' networks: the built-in networks first, then the others by name."""
    nodes_by_network: dict[str, list[str]] = {}
    for node in nodes:
        for name in node.networks:
            nodes_by_network.setdefault(name, []).append(node.name)
    order = sorted(
        nodes_by_network, key=lambda name: (name not in _KINDS, name != USER_NETWORK, name)
    )
    return [
        Network(name=name, kind=_KINDS.get(name, "bridge"), nodes=tuple(nodes_by_network[name]))
        for name in order
    ]


def network_table(networks: Iterable[Network]) -> str:
    """Format networks as a table."""
    rows = ((network.name, network.kind, ", ".join(network.nodes)) for network in networks)
    return table(("NAME", "KIND", "NODES"), rows)
