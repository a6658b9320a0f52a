"""gRPC between the nodes of a cluster, with mutual TLS.

Carries Raft messages, proposals, snapshots, peer streams and forwarded API calls. Start with
`blixard.transport.grpc.peer.wire`.
"""

from blixard.transport.grpc.peer.wire import PeerCallbacks, PeerNetwork

__all__ = ["PeerNetwork", "PeerCallbacks"]
