"""Encodes and decodes the frames of iroh's relay protocol, versions 1 and 2. No I/O.

Each binary WebSocket message is one frame: a type, then a body. The type is a QUIC variable-length
integer, which takes one byte for all known types. A peer ID is a client's Ed25519 public key. It
takes 32 bytes in a frame, and 64 hex digits everywhere else.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from enum import IntEnum

import blake3
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

PATH = "/relay"
PROTOCOL_V1 = "iroh-relay-v1"
PROTOCOL_V2 = "iroh-relay-v2"
PROTOCOLS = (PROTOCOL_V2, PROTOCOL_V1)
"""The WebSocket subprotocols, best first."""

BODY_BYTES_MAX = 64 * 1024
FRAME_BYTES_MAX = 1 + BODY_BYTES_MAX
CHALLENGE_BYTES = 16
PING_BYTES = 8

_ID_END = 1 + 32
_DATAGRAM_HEADER_BYTES = _ID_END + 1
_BATCH_HEADER_BYTES = _DATAGRAM_HEADER_BYTES + 2
# The longest datagram that an iroh relay can forward. When iroh sends a frame, it applies
# `BODY_BYTES_MAX` to the entire frame, so the type byte is subtracted here too.
DATAGRAM_BYTES_MAX = BODY_BYTES_MAX - _BATCH_HEADER_BYTES
_NO_ECN = b"\0"
_SIGNATURE_BYTES = 64
_SIGNATURE_CONTEXT = "iroh-relay handshake v1 challenge signature"
_RESTARTING = struct.Struct("!II")


class FrameType(IntEnum):
    """The first byte of a frame."""

    CHALLENGE = 0
    CLIENT_AUTH = 1
    CONFIRMED = 2
    DENIED = 3
    SEND_DATAGRAM = 4
    SEND_BATCH = 5
    RECEIVE_DATAGRAM = 6
    RECEIVE_BATCH = 7
    PEER_GONE = 8
    PING = 9
    PONG = 10
    HEALTH = 11
    RESTARTING = 12
    STATUS = 13


class Status(IntEnum):
    """The relay's report on a connection."""

    HEALTHY = 0
    DUPLICATE_ID = 1
    RATE_LIMITED = 2


STATUS_TEXTS = {
    Status.HEALTHY: "",
    Status.DUPLICATE_ID: "another client is connected with the same peer ID",
    Status.RATE_LIMITED: "the relay is limiting this client's rate",
}

SEND_TYPES = frozenset({FrameType.SEND_DATAGRAM.value, FrameType.SEND_BATCH.value})
RECEIVE_TYPES = frozenset({FrameType.RECEIVE_DATAGRAM.value, FrameType.RECEIVE_BATCH.value})
_BATCH_TYPES = frozenset({FrameType.SEND_BATCH.value, FrameType.RECEIVE_BATCH.value})


class FrameError(Exception):
    """The other side violated the protocol."""


def encode(kind: FrameType, body: bytes = b"") -> bytes:
    """Return a frame."""
    return bytes((kind,)) + body


def body_of(frame: bytes, kind: FrameType, size: int) -> bytes:
    """Return the body of a frame that must have this type and body size.

    :raises FrameError: for any other frame.
    """
    if len(frame) != 1 + size or frame[0] != kind:
        raise FrameError(f"expected a {kind.name} frame with {size} bytes")
    return frame[1:]


def client_auth(key: Ed25519PrivateKey, challenge: bytes) -> bytes:
    """Return the answer to the relay's challenge."""
    signature = key.sign(_signed_message(challenge))
    public = key.public_key().public_bytes_raw()
    return encode(FrameType.CLIENT_AUTH, public + _with_length(signature))


def verify_client_auth(frame: bytes, challenge: bytes) -> str | None:
    """Return the client's authenticated peer ID, or None if the signature is invalid.

    :raises FrameError: if the frame is malformed.
    """
    body = body_of(frame, FrameType.CLIENT_AUTH, 32 + 1 + _SIGNATURE_BYTES)
    public, length, signature = body[:32], body[32], body[33:]
    if length != _SIGNATURE_BYTES:
        raise FrameError("the signature has the wrong length")
    try:
        Ed25519PublicKey.from_public_bytes(public).verify(signature, _signed_message(challenge))
    except (InvalidSignature, ValueError):
        return None
    return public.hex()


def denied(reason: str) -> bytes:
    """Return the frame that refuses a client."""
    return encode(FrameType.DENIED, _with_length(reason.encode()))


def denial_reason(frame: bytes) -> str:
    """Return the text of a DENIED frame."""
    start = next((at + 1 for at in range(1, len(frame)) if frame[at] < 0x80), len(frame))
    return printable(frame[start:])


def printable(text: bytes) -> str:
    """Return a text from the other side in a form that is safe to log and to display."""
    return "".join(c if c.isprintable() else "?" for c in text[:200].decode(errors="replace"))


def pack_datagrams(destination: str, datagrams: Sequence[bytes]) -> Iterator[bytes]:
    """Yield the frames that carry the datagrams.

    Consecutive datagrams of one size share a frame, whose last datagram may be shorter. Each
    datagram must have 1 to `DATAGRAM_BYTES_MAX` bytes.
    """
    header = bytes.fromhex(destination) + _NO_ECN
    start = 0
    while start < len(datagrams):
        size, end = len(datagrams[start]), start + 1
        limit = min(len(datagrams), start + DATAGRAM_BYTES_MAX // size)
        while end < limit and len(datagrams[end - 1]) == size >= len(datagrams[end]):
            end += 1
        if end - start == 1:
            prefix = encode(FrameType.SEND_DATAGRAM, header)
        else:
            prefix = encode(FrameType.SEND_BATCH, header + size.to_bytes(2))
        yield b"".join((prefix, *datagrams[start:end]))
        start = end


def unpack_datagrams(frame: bytes) -> list[bytes]:
    """Return the datagrams of a frame that `peer_of` has accepted."""
    if frame[0] not in _BATCH_TYPES:
        return [frame[_DATAGRAM_HEADER_BYTES:]]
    size = int.from_bytes(frame[_DATAGRAM_HEADER_BYTES:_BATCH_HEADER_BYTES]) or len(frame)
    return [frame[at : at + size] for at in range(_BATCH_HEADER_BYTES, len(frame), size)]


def peer_of(frame: bytes) -> str:
    """Return the peer ID in a datagram frame.

    In a frame to the relay, the ID is the destination. In a frame from the relay, the ID is the
    source.

    :raises FrameError: if the frame contains no datagram.
    """
    if len(frame) <= (_BATCH_HEADER_BYTES if frame[0] in _BATCH_TYPES else _DATAGRAM_HEADER_BYTES):
        raise FrameError("a datagram frame contains no datagram")
    return frame[1:_ID_END].hex()


def forwarded(frame: bytes, source: bytes) -> bytes:
    """Turn a datagram frame from the client `source` into the frame for its destination."""
    kind = FrameType.RECEIVE_BATCH if frame[0] in _BATCH_TYPES else FrameType.RECEIVE_DATAGRAM
    return b"".join((bytes((kind,)), source, memoryview(frame)[_ID_END:]))


def pong_for(ping: bytes) -> bytes:
    """Return the answer to a PING frame. Raises as `body_of` does."""
    return encode(FrameType.PONG, body_of(ping, FrameType.PING, PING_BYTES))


def status(protocol: str, value: Status) -> bytes:
    """Return the frame that reports a status in the given protocol version."""
    if protocol == PROTOCOL_V1:
        return encode(FrameType.HEALTH, STATUS_TEXTS[value].encode())
    return encode(FrameType.STATUS, bytes((value,)))


def problem_of(frame: bytes) -> str:
    """Return the problem that a HEALTH or STATUS frame reports, or '' if there is none."""
    if frame[0] == FrameType.HEALTH:
        return printable(frame[1:])
    code = body_of(frame[:2], FrameType.STATUS, 1)[0]
    return STATUS_TEXTS[Status(code)] if code <= max(Status) else f"the relay reports status {code}"


def restarting(reconnect_in: float, try_for: float) -> bytes:
    """Return the frame that announces a restart. Both arguments are seconds."""
    body = _RESTARTING.pack(round(reconnect_in * 1000), round(try_for * 1000))
    return encode(FrameType.RESTARTING, body)


def restart_times(frame: bytes) -> tuple[float, float]:
    """Decode a RESTARTING frame into the arguments of `restarting`. Raises as `body_of` does."""
    reconnect_in, try_for = _RESTARTING.unpack(
        body_of(frame, FrameType.RESTARTING, _RESTARTING.size)
    )
    return reconnect_in / 1000, try_for / 1000


def _signed_message(challenge: bytes) -> bytes:
    # The client signs a value that is derived from the challenge, so that a relay cannot choose the
    # text that is signed.
    return blake3.blake3(challenge, derive_key_context=_SIGNATURE_CONTEXT).digest()


def _with_length(data: bytes) -> bytes:
    """Prefix the length as LEB128. The handshake uses this encoding, not QUIC's."""
    length, prefix = len(data), bytearray()
    while length >= 0x80:
        prefix.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes((*prefix, length)) + data
