"""QUIC address discovery: a relay tells a peer the source address of the peer's UDP packets.

A peer behind NAT learns its public address this way, and can then offer that address to other peers
for hole punching. The exchange is a QUIC handshake with iroh's ALPN, after which the server sends
an OBSERVED_ADDRESS frame (draft-ietf-quic-address-discovery).
"""

DEFAULT_PORT = 7842
