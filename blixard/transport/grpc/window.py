"""Sets a constant gRPC flow control window, so that memory use per call is bounded."""

from __future__ import annotations

from blixard.transport.limits import MIB

WINDOW_OPTIONS = (
    # By default grpc estimates the window from the bandwidth-delay product. A host that stalls
    # under load looks like a high-latency link, and grpc then buffers 20 MiB or more per unread
    # call.
    ("grpc.http2.bdp_probe", 0),
    # This window allows 40 MB/s at a round-trip time of 0.1 s.
    ("grpc.http2.lookahead_bytes", 4 * MIB),
)
"""Channel arguments for clients and servers. Each side limits what it receives."""
