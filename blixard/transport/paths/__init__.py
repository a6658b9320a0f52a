"""Carries QUIC datagrams to a peer directly or through a relay.

A *path* is one way to reach a peer: a UDP address of the peer, or a relay (a server that forwards
packets between nodes behind NAT). This package, the *path layer*, sits between QUIC and the network
and selects a working path. A *peer ID* is a node's Ed25519 public key.

QUIC sees one constant virtual address per peer ID, so QUIC connections survive a change of path.
Start with `blixard.transport.paths.endpoint`. `blixard.transport.paths.selection` decides which
paths to probe and to use, and `blixard.transport.paths.packets` defines the wire format.
"""
