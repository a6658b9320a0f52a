"""``blixard transport``: shows which transports the members use to reach each other."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.model.requests import TransportStatusReply
from blixard.model.transport import CircuitState, TransportLink, TransportUse

Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the node. Default: the connected node.")
]


@command("transport status")
async def status(session: Session, name: Name = "") -> None:
    """Show the transports from a node to the other nodes.

    The output shows which transports work, and counts their calls since the node's daemon started.
    For the ports that they need, see docs/operations/firewall.md.

    Examples:
        blixard transport status node2
    """
    session.member = name
    found = await session.client.transport_status(name)
    session.show(found, lambda: f"{found.name}\n" if session.settings.quiet else _text(found))


def _text(found: TransportStatusReply) -> str:
    parts = [_settings(found)]
    if found.links:
        parts.append(_links(found.links))
    else:
        parts.append("this node has not called another node yet\n")
    if found.uses:
        parts.append(_uses(found.uses))
    return "\n".join(parts)


def _settings(found: TransportStatusReply) -> str:
    return pairs(
        (
            ("member", found.name),
            ("mode", found.mode.value),
            ("iroh for", ", ".join(group.value for group in found.prefer_iroh_for)),
            ("raft", found.raft_transport.value),
            ("fallback to grpc", "yes" if found.fallback_to_grpc else "no"),
        )
    )


def _links(links: Iterable[TransportLink]) -> str:
    return table(
        ("TO", "TRANSPORT", "STATE", "ROUND TRIP", "TROUBLE"),
        (
            (link.node, link.transport.value, _state(link), _ms(link.round_trip_us), link.error)
            for link in links
        ),
    )


def _uses(uses: Iterable[TransportUse]) -> str:
    return table(
        ("TRANSPORT", "FOR", "CALLS", "AS FALLBACK", "LOST", "ANSWERED IN"),
        (
            (
                use.transport.value,
                use.group.value,
                str(use.calls),
                str(use.fallbacks),
                str(use.errors),
                _ms(use.answer_us),
            )
            for use in uses
        ),
    )


def _state(link: TransportLink) -> str:
    if link.state is CircuitState.CLOSED:
        return "works"
    if link.state is CircuitState.HALF_OPEN:
        return "failed, being tried"
    return (
        f"failed, tried again in {link.retry_in_ms / 1000:.1f} s" if link.retry_in_ms else "failed"
    )


def _ms(microseconds: int) -> str:
    return f"{microseconds / 1000:.1f} ms" if microseconds else ""
