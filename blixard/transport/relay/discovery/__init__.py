"""QUIC address discovery: a relay tells a peer from which UDP address its packets arrive.

A peer behind NAT learns its public address this way, and can then offer it for hole punching. The
exchange is a QUIC handshake with iroh's ALPN, after which the server sends an OBSERVED_ADDRESS
frame (draft-ietf-quic-address-discovery).
"""

DEFAULT_PORT = 7842
