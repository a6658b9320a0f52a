"""Deterministic public SSH keys for tests."""

from __future__ import annotations

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat


def public_key(number: int, comment: str = "anna@büro") -> str:
    """Return the key for `number` as a line of a .pub file."""
    key = Ed25519PrivateKey.from_private_bytes(bytes([number]) * 32).public_key()
    return f"{key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()} {comment}"
