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
    """Longest HTTP request line. An upload sends its JSON request in the query string."""

    max_caller_memory_bytes: int = 256 * MIB
    """The most memory that one caller's QUIC calls, or its unsent gRPC replies, can occupy."""

    idle_seconds: float = 60.0
    """How long an HTTP connection may stay idle or take to send a request's headers."""

    handshake_seconds: float = 10.0
    """How long a TLS handshake may take."""

    read_seconds: float = 30.0
    """How long to wait for a complete request body, or for the next bytes of an upload."""

    write_seconds: float = 60.0
    """How long a client may take to accept a stream's next item, or a reply."""

    keepalive_seconds: float = 30.0
    """Keepalive interval for idle bidirectional calls and for all gRPC connections."""

    stream_keepalive_seconds: float = 15.0
    """Longest silence on a stream before a keepalive item is sent.

    The default is half of the shortest idle timeout that proxies are expected to have.
    """

    header_delay_seconds: float = 1.0
    """How long the response headers of a stream are held back to wait for the first item.

    An immediate error, such as an unknown VM name, can then still set the response's status code.
    """

    linger_seconds: float = 5.0
    """How long the rest of a rejected request is read and discarded.

    Closing a socket with unread input resets the connection, so the client would lose the error.
    """
