"""``blixard transport``: shows which transports the nodes use to reach each other."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.cli.views.records import format_time
from blixard.model.requests import TransportStatusReply
from blixard.model.syntax.sizes import format_bytes
from blixard.model.transport import (
    CircuitState,
    PeerPath,
    RelayConnection,
    TransportLink,
    TransportUse,
)

Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the node. Default: the connected node.")
]


@command("transport status")
async def status(session: Session, name: Name = "") -> None:
    """Show the transports from a node to the other nodes.

    The output shows which transports (gRPC and QUIC) work, and counts their calls since the node's
    daemon started. It lists the nodes that are currently reached at a standby address. If a node
    has a relay, the output also shows the path to each node: direct or through a relay. For the
    ports that the transports need, see docs/operations/firewall.md.

    Examples:
        blixard transport status node2
    """
    session.member = name
    reply = await session.client.transport_status(name)
    session.show(
        reply, lambda: f"{reply.name}\n" if session.settings.quiet else _format_status(reply)
    )


def _format_status(reply: TransportStatusReply) -> str:
    parts = [_format_settings(reply)]
    if reply.links:
        parts.append(_link_table(reply.links))
    else:
        parts.append("this node has not called another node yet\n")
    if reply.standby_addresses_in_use:
        rows = sorted(reply.standby_addresses_in_use.items())
        parts.append(table(("TO", "STANDBY ADDRESS IN USE"), rows))
    if reply.relays:
        parts.append(_relay_table(reply.relays))
    if reply.paths:
        parts.append(_path_table(reply.paths))
    if reply.uses:
        parts.append(_usage_table(reply.uses))
    return "\n".join(parts)


def _format_settings(reply: TransportStatusReply) -> str:
    return pairs(
        (
            ("member", reply.name),
            ("mode", reply.mode.value),
            ("iroh for", ", ".join(group.value for group in reply.prefer_iroh_for)),
            ("raft", reply.raft_transport.value),
            ("fallback to grpc", "yes" if reply.fallback_to_grpc else "no"),
            *((("peer id", reply.peer_id),) if reply.relays or reply.paths else ()),
        )
    )


def _link_table(links: Iterable[TransportLink]) -> str:
    return table(
        ("TO", "TRANSPORT", "STATE", "ROUND TRIP", "TROUBLE"),
        (
            (
                link.node,
                link.transport.value,
                _format_link_state(link),
                _format_ms(link.round_trip_us),
                link.error,
            )
            for link in links
        ),
    )


def _relay_table(relays: Iterable[RelayConnection]) -> str:
    return table(
        ("RELAY", "NAMED BY", "STATE", "ROUND TRIP", "CERTIFICATE EXPIRES", "ERROR"),
        (
            (
                relay.url,
                "this node" if relay.configured else "another node",
                "connected" if relay.connected else "not connected",
                _format_ms(relay.round_trip_us),
                format_time(relay.certificate_expires_at_ms),
                relay.error,
            )
            for relay in relays
        ),
    )


def _path_table(paths: Iterable[PeerPath]) -> str:
    return table(
        ("TO", "PATH", "VIA", "ROUND TRIP", "TCP", "DIRECT OUT / IN", "RELAYED OUT / IN"),
        (
            (
                path.node,
                path.path.value,
                path.address,
                _format_ms(path.round_trip_us),
                "no" if path.tcp_unreachable else "",
                _format_traffic(path.direct_sent_bytes, path.direct_received_bytes),
                _format_traffic(path.relay_sent_bytes, path.relay_received_bytes),
            )
            for path in paths
        ),
    )


def _format_traffic(sent: int, received: int) -> str:
    return f"{format_bytes(sent)} / {format_bytes(received)}" if sent or received else ""


def _usage_table(uses: Iterable[TransportUse]) -> str:
    return table(
        ("TRANSPORT", "FOR", "CALLS", "AS FALLBACK", "LOST", "ANSWERED IN"),
        (
            (
                use.transport.value,
                use.group.value,
                str(use.calls),
                str(use.fallbacks),
                str(use.errors),
                _format_ms(use.answer_us),
            )
            for use in uses
        ),
    )


def _format_link_state(link: TransportLink) -> str:
    if link.state is CircuitState.CLOSED:
        return "works"
    if link.state is CircuitState.HALF_OPEN:
        return "failed, being tried"
    return (
        f"failed, tried again in {link.retry_in_ms / 1000:.1f} s" if link.retry_in_ms else "failed"
    )


def _format_ms(microseconds: int) -> str:
    return f"{microseconds / 1000:.1f} ms" if microseconds else ""
