"""Issues the certificates for one attempt at a live migration over QEMU's native TLS.

QEMU accepts every client certificate that the configured CA has signed, and libvirt cannot make
QEMU require a particular client name. Each attempt therefore gets a CA of its own, which signs one
certificate for the source and one for the target. The CA's key is then discarded. No other part of
the cluster accepts these certificates.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import ExtendedKeyUsageOID

from blixard.model.errors import invalid
from blixard.security import certificates
from blixard.security.certificates import PrivateKey, PublicKey

SERVER_NAME = "migration-target.blixard.invalid"
_CLIENT_NAME = "migration-source.blixard.invalid"

VALIDITY = timedelta(days=7)
"""The certificates are valid from this long before they are issued until this long after.

The period is long for two reasons. QEMU opens the connection for the guest's memory only after the
disks are copied, which can take days. Also, the two hosts' clocks can differ. In practice the
certificates are useless after the attempt, because only the attempt's two QEMU processes trust the
CA.
"""


class MigrationCertificates(NamedTuple):
    """The CA, both certificates and the target's private key, all in PEM format."""

    ca: bytes
    client: bytes
    server: bytes
    server_key: bytes

    def __repr__(self) -> str:
        return "MigrationCertificates()"


def public_key_pem(key: PrivateKey) -> bytes:
    """Return the public part of the source's key, for `issue`."""
    return key.public_key().public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def issue(source_key_pem: bytes, *, now: datetime) -> MigrationCertificates:
    """Create a CA, a server certificate for the target, and a client certificate for the source.

    :raises BlixardError: INVALID_ARGUMENT if `source_key_pem` is not an elliptic-curve public key.
    """
    try:
        source_key = serialization.load_pem_public_key(source_key_pem)
    except (ValueError, UnsupportedAlgorithm):
        source_key = None
    if not isinstance(source_key, PublicKey):
        raise invalid("native_tls", "expected an elliptic-curve public key in PEM format")
    ca_key, server_key = certificates.new_key(), certificates.new_key()
    period = now - VALIDITY, now + VALIDITY
    ca = certificates.new_private_ca(ca_key, "Blixard migration", *period)

    def sign(key: PublicKey, name: str, use: x509.ObjectIdentifier) -> bytes:
        names = [x509.DNSName(name)]
        leaf = certificates.new_private_leaf(key, ca, ca_key, subject=name, names=names, use=use)
        return certificates.certificate_pem(leaf)

    return MigrationCertificates(
        ca=certificates.certificate_pem(ca),
        client=sign(source_key, _CLIENT_NAME, ExtendedKeyUsageOID.CLIENT_AUTH),
        server=sign(server_key.public_key(), SERVER_NAME, ExtendedKeyUsageOID.SERVER_AUTH),
        server_key=certificates.key_pem(server_key),
    )
