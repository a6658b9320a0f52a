"""What a wire allows a caller to take: sizes in bytes, times in seconds."""

from __future__ import annotations

from dataclasses import dataclass

MIB = 1024 * 1024


@dataclass(frozen=True, kw_only=True)
class Limits:
    """Limits of one server. Uploads have no size limit here: the service counts their bytes."""

    max_request_bytes: int = 4 * MIB
    """Longest encoded request, and longest frame of a gRPC upload."""

    max_target_bytes: int = 64 * 1024
    """Longest HTTP request line; it carries an upload's request."""

    max_held_bytes: int = 256 * MIB
    """How much of this node's memory one caller's calls over QUIC or gRPC may hold."""

    idle_seconds: float = 60.0
    """How long an HTTP connection may take to send a request's head, or send nothing."""

    handshake_seconds: float = 10.0
    """How long a TLS handshake may take."""

    read_seconds: float = 30.0
    """How long a request's body may take, and an upload's next bytes may be awaited."""

    write_seconds: float = 60.0
    """How long a client may take to accept a stream's next item, or a reply."""

    keepalive_seconds: float = 30.0
    """How often the connection of a silent bidirectional call is tried, and gRPC's any."""

    quiet_seconds: float = 15.0
    """How long a stream says nothing at most: half of the shortest time that proxies are given."""

    head_seconds: float = 1.0
    """How long the headers of a stream that is accepted wait for its first item. What its method
    refuses at once, such as a name that nothing has, is still told by the status."""

    linger_seconds: float = 5.0
    """How long the rest of a refused request is read and dropped, so that the refusal arrives."""
