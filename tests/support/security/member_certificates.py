"""Issues member certificates from a test CA."""

from __future__ import annotations

import datetime
from functools import cache
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from blixard.security.certificates import certificate_pem, key_pem, new_ca, new_key
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials

CLUSTER = "c1"


def member(number: int, *, cluster: str = CLUSTER) -> NodeIdentity:
    """Return the identity of node ``nNUMBER``."""
    return NodeIdentity(cluster_id=cluster, name=f"n{number}", number=number)


class Authority:
    """A cluster's CA."""

    def __init__(self, cluster: str = CLUSTER) -> None:
        self._key = new_key()
        self.certificate = new_ca(self._key, cluster_id=cluster, now=_now())

    def issue(
        self, identity: NodeIdentity, *, expires_in: datetime.timedelta = datetime.timedelta(days=1)
    ) -> NodeCredentials:
        """Issue a member's key and certificate. A negative `expires_in` makes it already
        expired.
        """
        names = [x509.DNSName(identity.host), x509.UniformResourceIdentifier(identity.uri)]
        return self._issue(identity.name, names, expires_in)

    def issue_client(self, name: str) -> NodeCredentials:
        """Issue a key and certificate for a client that is not a member."""
        return self._issue(name, [x509.DNSName(name)], datetime.timedelta(days=1))

    def _issue(
        self, name: str, names: list[x509.GeneralName], expires_in: datetime.timedelta
    ) -> NodeCredentials:
        key, now = new_key(), _now()
        usage = x509.ExtendedKeyUsage(
            [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        )
        certificate = (
            x509.CertificateBuilder()
            .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
            .issuer_name(self.certificate.subject)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - datetime.timedelta(hours=1))
            .not_valid_after(now + expires_in)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(usage, critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
                critical=False,
            )
            .sign(self._key, hashes.SHA256())
        )
        return NodeCredentials(
            ca_cert_pem=certificate_pem(self.certificate),
            cert_pem=certificate_pem(certificate),
            key_pem=key_pem(key),
            ca_fingerprint=self.certificate.fingerprint(hashes.SHA256()).hex(),
            not_after=certificate.not_valid_after_utc,
            node_file=Path("unused"),
            issue_reason="for a test",
        )


@cache
def authority(name: str = "ours") -> Authority:
    """Return a CA, cached per name for the process."""
    return Authority()


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)
