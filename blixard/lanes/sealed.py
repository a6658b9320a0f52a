"""Frames that are encrypted whole, under keys that came through TLS: decision 67.

TLS cuts a MiB into 64 records, each with system calls and a call from Python of its own. So once a
lane is open, each side sends 32 random bytes through it, and TLS ends there. From then on the
lengths, the header and the body of each frame are sealed by AES-256-GCM, each as one message.

As in TLS 1.3 (RFC 8446, sections 5.3 and 5.5), each direction has keys of its own, the nonce is the
number of the message and is not sent, and a key is used for a limited amount. So what is changed,
left out, repeated, reordered or sent back does not open, and the link ends.
"""

from __future__ import annotations

import hmac
import socket

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from blixard.lanes.link import END, LENGTHS, SocketLink
from blixard.model.transfer import Carrier

SECRET_BYTES = 32
TAG_BYTES = 16
MESSAGES_A_KEY = 1 << 16
"""64 GiB at most: a fifth of what TLS allows a key of AES-GCM."""
_NONCE_BYTES = 12


class Direction:
    """The messages that one side sends, as either side counts them. For one thread at a time.

    :param secret: of this lane alone.
    :param sender: tells the two directions apart.
    """

    def __init__(self, secret: bytes, sender: bytes) -> None:
        self._secret = hmac.digest(secret, sender, "sha256")
        self._count = 0
        self._cipher = self._next_cipher()

    def seal(self, plain: bytes | bytearray | memoryview, sealed: memoryview) -> None:
        """Fill `sealed`, which is `TAG_BYTES` longer, with the next message."""
        nonce = self._next_nonce()
        self._cipher.encrypt_into(nonce, plain, None, sealed)

    def open(self, sealed: memoryview, plain: memoryview) -> None:
        """The reverse. :raises InvalidTag: when it is anything but the next message."""
        nonce = self._next_nonce()
        self._cipher.decrypt_into(nonce, sealed, None, plain)

    def _next_nonce(self) -> bytes:
        self._count += 1
        if not self._count % MESSAGES_A_KEY:
            self._cipher = self._next_cipher()
        return self._count.to_bytes(_NONCE_BYTES, "big")

    def _next_cipher(self) -> AESGCM:
        key = hmac.digest(self._secret, b"key", "sha256")
        self._secret = hmac.digest(self._secret, b"next", "sha256")
        return AESGCM(key)


class SealedLink(SocketLink):
    """A lane whose frames are sealed.

    :param connected: on which TLS has ended.
    :param secret: the random bytes of who dialled, then those of who accepted.
    """

    def __init__(
        self, connected: socket.socket, peer: str, secret: bytes, *, dialled: bool
    ) -> None:
        super().__init__(connected, peer, Carrier.LANE)
        there, back = Direction(secret, b"dialled"), Direction(secret, b"accepted")
        self._out, self._in = (there, back) if dialled else (back, there)
        self._leaving = self._coming = memoryview(b"")  # each grows to the longest frame

    def _send_frame(self, header: bytes, body: bytes | bytearray | memoryview) -> None:
        self._send_all(self._sealed(LENGTHS.pack(len(header), len(body)), header, body))

    def _send_end(self, wait_seconds: float) -> None:
        self._send_all(self._sealed(END), wait_seconds)

    def _sealed(self, *parts: bytes | bytearray | memoryview) -> memoryview:
        length = sum(map(len, parts)) + len(parts) * TAG_BYTES
        if length > len(self._leaving):
            self._leaving = _room(length)
        start = 0
        for part in parts:
            stop = start + len(part) + TAG_BYTES
            self._out.seal(part, self._leaving[start:stop])
            start = stop
        return self._leaving[:length]

    def _receive_parts(self, *parts: memoryview) -> None:
        length = sum(map(len, parts)) + len(parts) * TAG_BYTES
        if length > len(self._coming):
            self._coming = _room(length)
        self._receive_all(self._coming[:length])
        start = 0
        for part in parts:
            stop = start + len(part) + TAG_BYTES
            try:
                self._in.open(self._coming[start:stop], part)
            except InvalidTag:
                raise self._broken("what came was changed on the way") from None
            start = stop


def _room(length: int) -> memoryview:
    """A buffer with some bytes to spare: headers differ in length."""
    return memoryview(bytearray(length + 4096))
