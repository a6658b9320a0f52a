"""The settings of a QUIC engine. The defaults suit the nodes of one cluster."""

from __future__ import annotations

from dataclasses import dataclass

KIB = 1024
MIB = 1024 * KIB


@dataclass(frozen=True, kw_only=True)
class Settings:
    """Limits and timeouts of one engine.

    The flow control windows limit how much data is buffered for a slow reader: `stream_window`
    bytes per stream, and `connection_window` bytes across a connection's streams. A writer must
    wait once its stream holds `write_buffer` unacknowledged bytes.
    """

    connect_seconds: float = 10.0
    """How long a handshake may take, for both incoming and outgoing connections."""

    idle_seconds: float = 6.0
    """The idle time after which a connection is closed."""

    ping_seconds: float = 2.0
    """The idle time after which the connecting side sends a ping."""

    stream_window: int = 2 * MIB
    connection_window: int = 32 * MIB
    write_buffer: int = 2 * MIB

    congestion: str = "bbr"
    """Congestion control: `bbr` (delivery rate), or aioquic's loss-based `cubic` or `reno`."""

    datagram_bytes: int = 16300
    """The largest datagram size to probe on a path."""

    streams: int = 1024
    """How many streams the peer may have open at a time."""
