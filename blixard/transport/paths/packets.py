"""Defines the packets that peers exchange. The format is the same over UDP and through a relay.

| first byte | content |
|---|---|
| 1 | the first 8 bytes of the sender's peer ID, and a QUIC datagram |
| 2 | the sender's peer ID (32 bytes), and a control message in a NaCl box |

The first byte of a QUIC packet is at least 64, so these packets and plain QUIC packets can share a
UDP port. QUIC authenticates its own datagrams. Control messages are MessagePack, encrypted and
authenticated with the two peer keys, so a relay can neither read the addresses in a control message
nor forge an answer.

A peer ID is the Ed25519 public key that identifies a node.
"""

from __future__ import annotations

import msgspec
from nacl.exceptions import CryptoError
from nacl.public import Box
from nacl.signing import SigningKey, VerifyKey

from blixard.security.peer_id import PeerKey

DATA = 1
CONTROL = 2
QUIC_FIRST_BYTE_MIN = 0x40
TAG_BYTES = 8
ID_BYTES = 32
DATA_HEADER_BYTES = 1 + TAG_BYTES
ADDRESSES_MAX = 10
"""The most addresses that a probe announces."""


class Probe(msgspec.Struct, frozen=True, tag=1):
    """Asks for an `Answer` on the same path.

    `addresses` are the addresses at which the sender may be reachable without a relay.
    """

    nonce: bytes
    addresses: tuple[str, ...] = ()


class Answer(msgspec.Struct, frozen=True, tag=2):
    """Answers a `Probe`. `observed` is the source address of a probe that arrived directly."""

    nonce: bytes
    observed: str = ""


class CaRequest(msgspec.Struct, frozen=True, tag=3):
    """Asks a member for its cluster's CA certificate, which a joining host does not have yet."""


class CaReply(msgspec.Struct, frozen=True, tag=4):
    """The CA certificate (DER).

    The joining host compares the certificate's hash with the hash in the enrolment token.
    """

    certificate: bytes


Control = Probe | Answer | CaRequest | CaReply

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(tuple[bytes, Control])


class ControlCodec:
    """Encodes and decodes the control packets that are exchanged with one peer.

    :raises ValueError: if `peer_id` is not a valid Ed25519 public key.
    """

    def __init__(self, key: PeerKey, peer_id: bytes) -> None:
        own = SigningKey(key.private_bytes_raw())
        self._own_id = bytes(own.verify_key)
        self._peer_id = peer_id
        try:
            self._box = Box(
                own.to_curve25519_private_key(), VerifyKey(peer_id).to_curve25519_public_key()
            )
        except CryptoError as error:
            raise ValueError(f"{peer_id.hex()} is not an Ed25519 public key") from error

    def encode(self, message: Control) -> bytes:
        """Return the packet for a message."""
        # Both directions use the same box key. The content includes the start of the sender's peer
        # ID, so that a node rejects its own packet if an attacker sends the packet back.
        content = _encoder.encode((self._own_id[:TAG_BYTES], message))
        return bytes((CONTROL,)) + self._own_id + self._box.encrypt(content)

    def decode(self, packet: bytes) -> Control | None:
        """Return the message in a packet, or None unless the peer has sent a valid message."""
        try:
            sender, message = _decoder.decode(self._box.decrypt(packet[1 + ID_BYTES :]))
        except (CryptoError, msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return None
        return message if sender == self._peer_id[:TAG_BYTES] else None


def data_header(peer_id: bytes) -> bytes:
    """Return the bytes that precede each QUIC datagram from the peer with this ID."""
    return bytes((DATA,)) + peer_id[:TAG_BYTES]
