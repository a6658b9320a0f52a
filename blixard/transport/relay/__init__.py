"""iroh's relay protocol, which forwards datagrams between peers that cannot reach each other.

A peer opens a WebSocket to a relay, and proves that it holds the Ed25519 key of its peer ID. The
relay then forwards the datagrams that other peers address to this ID. The datagrams are QUIC
packets, which the relay cannot decrypt.

Start with `blixard.transport.relay.frames`. A node uses `blixard.transport.relay.client`, and
`blixard relay` runs `blixard.transport.relay.server`. `blixard.transport.relay.discovery` tells a
peer behind NAT its public UDP address.
"""
