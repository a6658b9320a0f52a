"""Stateless reset (RFC 9000, 10.3): tells a peer that a restart has ended its connection.

After a restart, this node knows nothing about an old connection except the ID in an incoming
datagram. The node responds with a token that only this node can derive from that ID. The peer
recognizes the token, because it received the same token while the connection was alive.
"""

from __future__ import annotations

import hashlib
import hmac
import os

TOKEN_BYTES = 16
_RESET_BYTES_MIN = 21


class ResetTokens:
    """Derives reset tokens from a secret that survives restarts.

    :param secret: the node's private key. Tokens reveal nothing about the key.
    """

    def __init__(self, secret: bytes) -> None:
        self._key = hmac.digest(secret, b"blixard quic stateless reset", hashlib.sha256)

    def token(self, connection_id: bytes) -> bytes:
        """Return the token for a connection ID."""
        return hmac.digest(self._key, connection_id, hashlib.sha256)[:TOKEN_BYTES]

    def reset_packet(self, datagram: bytes, connection_id: bytes) -> bytes:
        """Return the reset packet that answers `datagram`, or b'' if `datagram` is too short.

        A reset is always shorter than the datagram that it answers, so that two nodes cannot reset
        each other forever.
        """
        length = min(len(datagram) - 1, 2 * _RESET_BYTES_MIN)
        if length < _RESET_BYTES_MIN:
            return b""
        noise = bytearray(os.urandom(length - TOKEN_BYTES))
        noise[0] = 0x40 | noise[0] & 0x3F  # indistinguishable from a short-header packet
        return bytes(noise) + self.token(connection_id)
