"""Encrypts secrets to a certificate's public key, so that only the key's holder can read them.

ECDH (NIST SP 800-56A) derives a shared secret from an ephemeral P-256 key and the recipient's key.
HKDF-SHA-256 derives a single-use AES-256-GCM key from that secret. The format is the ephemeral
public key (65 bytes), the nonce (12 bytes), and the ciphertext with its tag.
"""

from __future__ import annotations

import os

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from blixard.model.errors import BlixardError, Code
from blixard.security.certificates import PrivateKey, PublicKey, new_key

_POINT_BYTES = 65
_NONCE_BYTES = 12


def wrap(data: bytes, key: PublicKey, purpose: str) -> bytes:
    """Encrypt `data` to a public key. Decryption requires the same `purpose`."""
    ephemeral = new_key()
    point, nonce = _encode_point(ephemeral.public_key()), os.urandom(_NONCE_BYTES)
    cipher = _derive_key(ephemeral, key, point + _encode_point(key))
    return point + nonce + cipher.encrypt(nonce, data, purpose.encode())


def unwrap(box: bytes, key: PrivateKey, purpose: str) -> bytes:
    """Decrypt data that was encrypted to `key`.

    :raises BlixardError: FAILED_PRECONDITION if the data is damaged, or is for another key or
        purpose.
    """
    point, nonce = box[:_POINT_BYTES], box[_POINT_BYTES : _POINT_BYTES + _NONCE_BYTES]
    try:
        ephemeral = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), point)
        cipher = _derive_key(key, ephemeral, point + _encode_point(key.public_key()))
        return cipher.decrypt(nonce, box[_POINT_BYTES + _NONCE_BYTES :], purpose.encode())
    except (InvalidTag, ValueError) as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "the received secrets are damaged or were encrypted for another node",
        ) from error


def _derive_key(private_key: PrivateKey, public_key: PublicKey, points: bytes) -> AESGCM:
    shared = private_key.exchange(ec.ECDH(), public_key)
    info = b"blixard wrapping 1 " + points
    return AESGCM(HKDF(algorithm=hashes.SHA256(), length=32, salt=None, info=info).derive(shared))


def _encode_point(key: PublicKey) -> bytes:
    return key.public_bytes(
        serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint
    )
