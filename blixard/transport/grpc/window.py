"""Sets a constant gRPC flow control window, so that memory use per call is bounded."""

from __future__ import annotations

from blixard.transport.limits import MIB

WINDOW_OPTIONS = (
    # By default grpc estimates the window from the bandwidth-delay product. grpc mistakes a host
    # that stalls under load for a high-latency link, and then buffers 20 MiB or more for each call
    # whose data is not being read.
    ("grpc.http2.bdp_probe", 0),
    # This window allows 40 MB/s at a round-trip time of 0.1 s.
    ("grpc.http2.lookahead_bytes", 4 * MIB),
)
"""Channel arguments for clients and servers. Each side limits what it receives."""
