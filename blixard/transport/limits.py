"""The limits that a server imposes on callers. Sizes are in bytes and times in seconds."""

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

    max_caller_memory_bytes: int = 256 * MIB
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
    """Keepalive interval for idle bidirectional calls and for all gRPC connections."""

    stream_keepalive_seconds: float = 15.0
    """Longest silence on a stream: half of the shortest idle timeout expected of proxies."""

    header_delay_seconds: float = 1.0
    """How long an accepted stream's headers wait for the first item. An immediate error, such as an
    unknown name, can then still be reported in the status.
    """

    linger_seconds: float = 5.0
    """How long the rest of a rejected request is read and dropped, so that the error arrives."""
