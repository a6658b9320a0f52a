"""gRPC between the nodes of a cluster, with mutual TLS.

Carries Raft messages, proposals, snapshots, peer streams and forwarded API calls. Start with
`blixard.transport.grpc.peer.network`.

A peer stream is a long-lived, bidirectional stream of frames between two nodes.
"""

from blixard.transport.grpc.peer.network import PeerCallbacks, PeerNetwork

__all__ = ["PeerCallbacks", "PeerNetwork"]
