"""Defines how the state stores a secret: encrypted, with a fingerprint to compare and display."""

from __future__ import annotations

from blixard.model.base import Value


class Sealed(Value, frozen=True):
    """An encrypted secret (envelope encryption).

    `box` is the text encrypted with its own data key. `wrapped_key` is that data key encrypted with
    the cluster key `key_id`. Both are a 12-byte nonce followed by the AES-256-GCM output.
    `fingerprint` (hex) is the text's HMAC-SHA-256 under a separate cluster key. Equal texts have
    equal fingerprints. Without that key, the fingerprint cannot be used to check a guess of the
    text.
    """

    key_id: str
    wrapped_key: bytes
    box: bytes
    fingerprint: str

    def __repr__(self) -> str:
        return f"Sealed(key_id={self.key_id!r}, fingerprint={self.fingerprint!r})"


def user_data_of(vm_uuid: str) -> str:
    """Return the context string that binds encrypted user-data to one VM."""
    return f"vm/{vm_uuid}/user_data"


def ceph_key_of(pool_id: str) -> str:
    """Return the context string that binds an encrypted Ceph key to one pool."""
    return f"pool/{pool_id}/ceph_key"
