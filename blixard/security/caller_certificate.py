"""Reads client certificates, each of which authenticates a caller as the holder of an API token.

The certificate names the token as ``blixard://CLUSTER/caller/token/ID``. The token's record stores
the SHA-256 of the public key instead of the hash of a secret. The record therefore determines the
certificate's permissions, expiry and revocation.
"""

from __future__ import annotations

import hashlib
import hmac
import re

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from blixard.model.errors import BlixardError, Code
from blixard.security.certificates import PublicKey
from blixard.security.node_identity import cluster_uri, uris_of

_TOKEN_URI = re.compile(r"blixard://[A-Za-z0-9-]{1,63}/caller/token/([0-9a-f]{12})")


class PresentedCertificate(msgspec.Struct, frozen=True, kw_only=True):
    """The token that a certificate names, and the SHA-256 (hex) of its public key."""

    id: str
    key_sha256: str

    def matches(self, stored: str) -> bool:
        """Return whether `stored`, the hash in a token's record, is the hash of this key."""
        return hmac.compare_digest(stored, self.key_sha256)


def caller_uri(cluster_id: str, token_id: str) -> str:
    """Return the URI that identifies a token in a client certificate."""
    return f"{cluster_uri(cluster_id)}/caller/token/{token_id}"


def key_sha256(key: PublicKey) -> str:
    """Return the hash of a public key as a token's record stores it."""
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return hashlib.sha256(key.public_bytes(serialization.Encoding.DER, form)).hexdigest()


def read(der: bytes) -> PresentedCertificate:
    """Extract the token ID and key hash. TLS has already verified the CA's signature.

    :raises BlixardError: UNAUTHENTICATED if this is not a client certificate, for example a node's
        certificate.
    """
    try:
        certificate = x509.load_der_x509_certificate(der)
        uris = uris_of(certificate)
        key = certificate.public_key()
    except ValueError:
        uris, key = [], None
    match = _TOKEN_URI.fullmatch(uris[0]) if len(uris) == 1 else None
    if match is None or not isinstance(key, PublicKey):
        raise BlixardError(
            Code.UNAUTHENTICATED,
            "the certificate is not a client certificate for this API: create one with blixard "
            "cert create",
        )
    return PresentedCertificate(id=match[1], key_sha256=key_sha256(key))
