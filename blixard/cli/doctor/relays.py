"""Checks the node's connections to relays, and its paths to the other nodes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from blixard.cli.doctor.facts import Facts, Finding, Level
from blixard.model.transport import RELAY_CERTIFICATE_WARNING_DAYS, PathKind, RelayConnection

_WARNING_PERIOD = timedelta(days=RELAY_CERTIFICATE_WARNING_DAYS)
_RENEWAL_REMEDY = (
    "renew the certificate on the relay's host, with its issuer: 'blixard relay init' or your CA"
)


def check_relays(facts: Facts) -> Iterator[Finding]:
    """Check each relay connection. Yield nothing for a node without a relay."""
    status = facts.daemon.transport
    for relay in status.relays:
        expires_at = datetime.fromtimestamp(relay.certificate_expires_at_ms / 1000, UTC)
        if relay.error or not relay.connected:
            yield Finding(
                check="relay",
                level=Level.WARN,
                message=f"{relay.url}: {relay.error or 'still connecting'}",
                remedy=_connection_remedy(relay, status.peer_id),
            )
        elif relay.certificate_expires_at_ms and expires_at < facts.now + _WARNING_PERIOD:
            verb = "expired" if expires_at < facts.now else "expires"
            yield Finding(
                check="relay",
                level=Level.WARN,
                message=f"connected to {relay.url}, but its certificate {verb} on "
                f"{expires_at:%Y-%m-%d}",
                remedy=_RENEWAL_REMEDY,
            )
        else:
            yield Finding(check="relay", level=Level.OK, message=f"connected to {relay.url}")


def _connection_remedy(relay: RelayConnection, peer_id: str) -> str:
    if "certificate has expired" in relay.error:
        return _RENEWAL_REMEDY
    if "not answer" in relay.error:
        return (
            "check that the relay's host is up and that no firewall drops its packets. If only "
            "large packets are lost, allow ICMP on the path or lower this host's MTU"
        )
    if relay.error.startswith(("cannot connect", "cannot resolve")):
        return "check the relay's URL, and that blixard-relay is running on the relay's host"
    if relay.configured:
        return "check the relay and the settings transport.iroh.relay_token_file and relay_ca_file"
    return (
        f"let this other node's relay admit the peer ID {peer_id}, or list the relay in "
        "transport.iroh.fallback_relays"
    )


def check_paths(facts: Facts) -> Iterator[Finding]:
    """Check the QUIC path to each other node, if that node or this node has a relay."""
    paths = facts.daemon.transport.paths
    if missing := [path.node for path in paths if path.path is PathKind.NONE]:
        yield Finding(
            check="paths",
            level=Level.WARN,
            message=f"no direct or relayed QUIC path to {', '.join(missing)}",
            remedy="check that those nodes run, and share a relay with this node or accept UDP on "
            "the port of cluster.bind_address",
        )
    elif paths:
        counts = Counter(path.path for path in paths)
        message = f"{counts[PathKind.DIRECT]} direct, {counts[PathKind.RELAY]} through a relay"
        yield Finding(check="paths", level=Level.OK, message=message)
