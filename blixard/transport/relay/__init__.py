"""Forwards datagrams through a relay server between peers that cannot reach each other.

The protocol is that of the iroh networking library. A peer is identified by its peer ID, which is
an Ed25519 public key. The peer opens a WebSocket to a relay, and proves that it holds the private
key. The relay then forwards the datagrams that other peers address to this ID. The datagrams are
QUIC packets, which the relay cannot decrypt.

Start with `blixard.transport.relay.frames`. A node uses `blixard.transport.relay.client`, and
`blixard relay` runs `blixard.transport.relay.server`. `blixard.transport.relay.discovery` tells a
peer behind NAT its public UDP address.
"""
