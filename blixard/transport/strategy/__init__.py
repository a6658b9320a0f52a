"""Chooses between gRPC and QUIC for traffic to another node, and falls back on failure.

The package depends only on the `Endpoint` and `PeerStreams` interfaces, not on any transport. Start
with `blixard.transport.strategy.rules` (the order of preference) and
`blixard.transport.strategy.endpoint` (retries). `blixard.transport.strategy.link` keeps a circuit
breaker per node and transport. `blixard.transport.strategy.addresses` chooses among a node's
addresses with the same circuit breakers. Settings and enums call the QUIC transport ``iroh``.
"""
