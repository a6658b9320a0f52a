"""The limits with which grpc serves the API (docs/design/transports.md#the-api-server)."""

from __future__ import annotations

from blixard.transport.limits import MIB, Limits

CALLS_MAX = 8192
"""Maximum number of running calls per listener. Further calls get RESOURCE_EXHAUSTED."""

_CONNECTIONS_MAX = 8192
_CALLS_PER_CONNECTION_MAX = 1024
_QUEUED_CALLS_MAX = 4096
_WINDOW_BYTES = MIB // 4
"""The flow control window of a call. A queued call can fill it before it is authenticated."""
_METADATA_BYTES_MAX = 32 * 1024
_PING_INTERVAL_MS_MIN = 500


def server_options(limits: Limits) -> tuple[tuple[str, int], ...]:
    """Return the channel arguments of an API listener."""
    keepalive_ms = round(limits.keepalive_seconds * 1000)
    return (
        ("grpc.so_reuseport", 0),
        ("grpc.max_receive_message_length", limits.max_request_bytes),
        ("grpc.max_send_message_length", -1),
        # Between each soft limit and its hard limit, grpc would reject calls at random.
        ("grpc.max_metadata_size", _METADATA_BYTES_MAX),
        ("grpc.absolute_max_metadata_size", _METADATA_BYTES_MAX),
        ("grpc.server.max_pending_requests", _QUEUED_CALLS_MAX),
        ("grpc.server.max_pending_requests_hard_limit", _QUEUED_CALLS_MAX),
        ("grpc.max_concurrent_streams", _CALLS_PER_CONNECTION_MAX),
        ("grpc.max_allowed_incoming_connections", _CONNECTIONS_MAX),
        ("grpc.server_handshake_timeout_ms", round(limits.handshake_seconds * 1000)),
        # With probing, grpc would enlarge the window.
        ("grpc.http2.bdp_probe", 0),
        ("grpc.http2.lookahead_bytes", _WINDOW_BYTES),
        ("grpc.keepalive_time_ms", keepalive_ms),
        ("grpc.keepalive_timeout_ms", keepalive_ms),
        ("grpc.http2.ping_timeout_ms", keepalive_ms),
        ("grpc.http2.max_pings_without_data", 0),
        # By default, grpc disconnects a client that pings more often than every five minutes.
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.http2.min_ping_interval_without_data_ms", _PING_INTERVAL_MS_MIN),
    )
