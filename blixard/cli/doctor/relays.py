"""Checks the node's connections to relays, and its paths to the other nodes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level
from blixard.model.transport import PathKind


def check_relays(facts: Facts) -> Iterator[Finding]:
    """Check each relay connection. Yield nothing for a node without a relay."""
    status = facts.daemon.transport
    for relay in status.relays:
        if relay.connected and not relay.error:
            yield Finding(check="relay", level=Level.OK, message=f"connected to {relay.url}")
            continue
        yield Finding(
            check="relay",
            level=Level.WARN,
            message=f"{relay.url}: {relay.error or 'still connecting'}",
            remedy=(
                "check the relay and the settings transport.iroh.relay_token_file and relay_ca_file"
                if relay.configured
                else f"let this other node's relay admit the peer ID {status.peer_id}, or list "
                "the relay in transport.iroh.fallback_relays"
            ),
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
