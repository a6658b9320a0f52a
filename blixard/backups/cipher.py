"""Hashes and encrypts the data of a backup store. Does no I/O.

`Cipher` serves an unencrypted store (format 1), and `KeyedCipher` serves an encrypted store (format
2). docs/reference/backup-format.md specifies both formats, and
docs/design/backups.md#encryption explains the design.
"""

from __future__ import annotations

import io
from contextlib import suppress

import pyrage
from blake3 import blake3
from nacl.exceptions import CryptoError
from nacl.secret import Aead

AGE_HEADER = b"age-encryption.org/v1\n"
_AGE_SEGMENT_BYTES = 64 << 10
_AGE_HEADER_BYTES_MAX = 4096

Buffer = bytes | memoryview


class Cipher:
    """The cipher of an unencrypted store: data stays unchanged, and digests are unkeyed BLAKE3."""

    store_format = 1
    key_id = identity = ""
    overhead_bytes = 0
    """How many bytes `encrypt` adds."""

    def digest(self, data: Buffer) -> bytes:
        """Return the digest that names a chunk, or is the checksum of a manifest or pack table."""
        return blake3(data).digest()

    def encrypt(self, data: Buffer, context: bytes) -> bytes:
        """Return the stored form of a chunk or a pack's table."""
        return bytes(data)

    def decrypt(self, stored: Buffer, context: bytes) -> bytes:
        """Return the plaintext of data that `encrypt` produced.

        Return b'' if the data was modified or was encrypted with a different `context` (the
        associated data).
        """
        return bytes(stored)

    def encrypt_manifest(self, data: bytes) -> bytes:
        """Return the content of a manifest's file."""
        return data

    def decrypt_manifest(self, stored: bytes) -> bytes:
        """Return the manifest from its file's content, or b'' if the file was modified."""
        return stored

    def decrypt_manifest_start(self, stored: bytes) -> bytes:
        """Return as much of a manifest as can be read from the first bytes of its file."""
        return stored

    def stored_manifest_bytes(self, length: int) -> int:
        """Return how much of a manifest's file must be read to get its first `length` bytes."""
        return length


class KeyedCipher(Cipher):
    """Encrypts manifests in the `age` format, and pack data with libsodium's XChaCha20-Poly1305.

    Digests are keyed, so they reveal nothing about the content. The keyed digests also authenticate
    the manifests. `age` alone would not, because anyone who knows the public key can write an `age`
    file.

    :param identity: an `age` private key (X25519), ``AGE-SECRET-KEY-1...``.
    :raises ValueError: if the identity is invalid.
    """

    store_format = 2
    overhead_bytes = Aead.NONCE_SIZE + Aead.MACBYTES

    def __init__(self, identity: str) -> None:
        try:
            self._identity = pyrage.x25519.Identity.from_str(identity)
        except pyrage.IdentityError:
            raise ValueError("not an age identity") from None
        self.identity = identity
        secret = identity.upper().encode()
        self.key_id = _derive(secret, "key id")[:8].hex()
        self._digest_key = _derive(secret, "digest")
        self._aead = Aead(_derive(secret, "encryption"))

    def digest(self, data: Buffer) -> bytes:
        return blake3(data, key=self._digest_key).digest()

    def encrypt(self, data: Buffer, context: bytes) -> bytes:
        # PyNaCl returns a subclass of bytes that keeps a second copy of the ciphertext.
        return bytes(self._aead.encrypt(bytes(data), context))

    def decrypt(self, stored: Buffer, context: bytes) -> bytes:
        if len(stored) >= self.overhead_bytes:
            with suppress(CryptoError):
                nonce, ciphertext = stored[: Aead.NONCE_SIZE], stored[Aead.NONCE_SIZE :]
                return self._aead.decrypt(bytes(ciphertext), context, bytes(nonce))
        return b""

    def encrypt_manifest(self, data: bytes) -> bytes:
        stored: bytes = pyrage.encrypt(data, [self._identity.to_public()])
        return stored

    def decrypt_manifest(self, stored: bytes) -> bytes:
        data, is_complete = self._decrypt_age(stored)
        return data if is_complete else b""

    def decrypt_manifest_start(self, stored: bytes) -> bytes:
        return self._decrypt_age(stored)[0]

    def stored_manifest_bytes(self, length: int) -> int:
        segments = -(-length // _AGE_SEGMENT_BYTES)
        return _AGE_HEADER_BYTES_MAX + segments * (_AGE_SEGMENT_BYTES + 16)

    def _decrypt_age(self, stored: bytes) -> tuple[bytes, bool]:
        """Return the plaintext up to the first error, and whether there was no error.

        Partial plaintext can be trusted, because `age` authenticates each 64 KiB segment before it
        returns that segment's plaintext.
        """
        plaintext = io.BytesIO()
        try:
            pyrage.decrypt_io(io.BytesIO(stored), plaintext, [self._identity])
        except (pyrage.DecryptError, OSError):
            return plaintext.getvalue(), False
        return plaintext.getvalue(), True


PLAIN = Cipher()


def _derive(secret: bytes, purpose: str) -> bytes:
    return blake3(secret, derive_key_context=f"blixard backup store 2 {purpose}").digest()
