"""Builds a cluster's X.509 certificates in memory. `blixard.security.pki` handles the files.

Profiles follow RFC 5280; Python's VERIFY_X509_STRICT accepts them.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from blixard.model.errors import invalid
from blixard.security.node_identity import NODE_HOST_SUFFIX, NodeIdentity, cluster_uri
from blixard.security.peer_id import host_of

CA_LIFETIME = timedelta(days=3650)
NODE_LIFETIME = timedelta(days=365)
# A certificate's validity starts this long before the time of issue, because a peer's clock may be
# behind the issuer's clock.
BACKDATE = timedelta(hours=1)
# A Raft voter issues its own certificate. If its clock is ahead, its peers would reject the
# certificate as not yet valid, and the voter would be locked out of the cluster. Node certificates
# are therefore backdated much further.
NODE_BACKDATE = timedelta(days=30)

_DNS_LABEL = r"[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?"
_DNS_NAME = re.compile(rf"{_DNS_LABEL}(\.{_DNS_LABEL})*")

PrivateKey = ec.EllipticCurvePrivateKey
PublicKey = ec.EllipticCurvePublicKey


def new_key() -> PrivateKey:
    """Generate a P-256 key."""
    return ec.generate_private_key(ec.SECP256R1())


def key_pem(key: PrivateKey) -> bytes:
    """Return the key as unencrypted PKCS #8 PEM."""
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )


def certificate_pem(certificate: x509.Certificate) -> bytes:
    """Return the certificate as PEM."""
    return certificate.public_bytes(serialization.Encoding.PEM)


def alternative_names(names: Sequence[str]) -> list[x509.GeneralName]:
    """Return DNS names and IP addresses as sorted, unique subject alternative names.

    :raises BlixardError: INVALID_ARGUMENT for a value that is neither, or for a name in the domain
        that is reserved for node identities.
    """
    addresses: set[ipaddress.IPv4Address | ipaddress.IPv6Address] = set()
    hosts: set[str] = set()
    for name in names:
        try:
            # A scope ID is meaningful on one host only, so it is left out of the certificate.
            addresses.add(ipaddress.ip_address(name.partition("%")[0]))
        except ValueError:
            host = name.lower().rstrip(".")
            # If the last label has only digits, the name is a mistyped IPv4 address and not a DNS
            # name (RFC 3696, 2).
            if (
                _DNS_NAME.fullmatch(host) is None
                or len(host) > 253
                or host.rpartition(".")[2].isdigit()
            ):
                raise invalid(
                    "names", f"{name!r} is neither a DNS name nor an IP address"
                ) from None
            if host.endswith(NODE_HOST_SUFFIX):
                raise invalid(
                    "names", f"{name!r} is reserved for the node names that the cluster assigns"
                ) from None
            hosts.add(host)
    by_version = sorted(addresses, key=lambda address: (address.version, int(address)))
    return [*map(x509.DNSName, sorted(hosts)), *map(x509.IPAddress, by_version)]


def new_ca(key: PrivateKey, *, cluster_id: str, now: datetime) -> x509.Certificate:
    """Create the cluster's self-signed CA, which can sign leaf certificates but no other CA."""
    identity = x509.SubjectAlternativeName(
        [x509.UniformResourceIdentifier(cluster_uri(cluster_id))]
    )
    builder = _ca_builder(key, f"Blixard {cluster_id}"[:64], now - BACKDATE, now + CA_LIFETIME)
    return builder.add_extension(identity, critical=False).sign(key, hashes.SHA256())


def new_private_ca(
    key: PrivateKey, subject: str, not_before: datetime, not_after: datetime
) -> x509.Certificate:
    """Create a self-signed CA that is not the CA of a cluster."""
    return _ca_builder(key, subject, not_before, not_after).sign(key, hashes.SHA256())


def _ca_builder(
    key: PrivateKey, subject: str, not_before: datetime, not_after: datetime
) -> x509.CertificateBuilder:
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject)])
    subject_key = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return (
        _builder(name, name, key.public_key(), not_before, not_after)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(key_cert_sign=True, crl_sign=True), critical=True)
        .add_extension(subject_key, critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(subject_key),
            critical=False,
        )
    )


def new_node_certificate(
    key: PublicKey,
    ca: x509.Certificate,
    ca_key: PrivateKey,
    *,
    identity: NodeIdentity,
    names: Sequence[str],
    now: datetime,
    peer_id: str = "",
) -> x509.Certificate:
    """Create a node's TLS server and client certificate, which expires no later than the CA.

    :param peer_id: the node's verified peer ID, or empty if the node did not send one.
    """
    return _new_leaf(
        key,
        ca,
        ca_key,
        subject=identity.name,
        names=node_names(identity, names, peer_id),
        uses=(ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH),
        not_before=now - NODE_BACKDATE,
        not_after=now + NODE_LIFETIME,
    )


def new_caller_certificate(
    key: PublicKey,
    ca: x509.Certificate,
    ca_key: PrivateKey,
    *,
    subject: str,
    uri: str,
    now: datetime,
    not_after: datetime,
) -> x509.Certificate:
    """Create a client-only TLS certificate that expires no later than the CA."""
    names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)])
    uses = (ExtendedKeyUsageOID.CLIENT_AUTH,)
    not_before = now - BACKDATE
    return _new_leaf(
        key,
        ca,
        ca_key,
        subject=subject,
        names=names,
        uses=uses,
        not_before=not_before,
        not_after=not_after,
    )


def new_relay_certificate(
    key: PublicKey, ca: x509.Certificate, ca_key: PrivateKey, *, names: Sequence[x509.GeneralName]
) -> x509.Certificate:
    """Create a NAT relay's TLS server certificate, which expires with the relay's private CA."""
    use = ExtendedKeyUsageOID.SERVER_AUTH
    return new_private_leaf(key, ca, ca_key, subject="Blixard relay", names=names, use=use)


def new_private_leaf(
    key: PublicKey,
    ca: x509.Certificate,
    ca_key: PrivateKey,
    *,
    subject: str,
    names: Sequence[x509.GeneralName],
    use: x509.ObjectIdentifier,
) -> x509.Certificate:
    """Create a TLS server or client certificate that is valid as long as its private CA."""
    return _new_leaf(
        key,
        ca,
        ca_key,
        subject=subject,
        names=x509.SubjectAlternativeName(names),
        uses=(use,),
        not_before=ca.not_valid_before_utc,
        not_after=ca.not_valid_after_utc,
    )


def _new_leaf(
    key: PublicKey,
    ca: x509.Certificate,
    ca_key: PrivateKey,
    *,
    subject: str,
    names: x509.SubjectAlternativeName,
    uses: Sequence[x509.ObjectIdentifier],
    not_before: datetime,
    not_after: datetime,
) -> x509.Certificate:
    ca_identifier = ca.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    not_before = max(not_before, ca.not_valid_before_utc)
    not_after = min(not_after, ca.not_valid_after_utc)
    subject_name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject)])
    return (
        _builder(subject_name, ca.subject, key, not_before, not_after)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(digital_signature=True), critical=True)
        .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        .add_extension(names, critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(ca_identifier),
            critical=False,
        )
        .sign(ca_key, hashes.SHA256())
    )


def node_names(
    identity: NodeIdentity, names: Sequence[str], peer_id: str
) -> x509.SubjectAlternativeName:
    """Return a node certificate's alternative names: host names, addresses and identity."""
    identity_hosts = [identity.host, *([host_of(peer_id)] if peer_id else [])]
    uri = x509.UniformResourceIdentifier(identity.uri)
    return x509.SubjectAlternativeName(
        [*alternative_names(names), *map(x509.DNSName, identity_hosts), uri]
    )


def is_signed_by(certificate: x509.Certificate, ca: x509.Certificate) -> bool:
    """Return whether this CA issued and signed the certificate."""
    try:
        certificate.verify_directly_issued_by(ca)
    except (InvalidSignature, ValueError, TypeError):
        return False
    return True


def matches_key(certificate: x509.Certificate, key: PrivateKey) -> bool:
    """Return whether the certificate is for this key."""
    return certificate.public_key() == key.public_key()


def _builder(
    subject: x509.Name, issuer: x509.Name, key: PublicKey, not_before: datetime, not_after: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_after)
    )


def _key_usage(
    *, digital_signature: bool = False, key_cert_sign: bool = False, crl_sign: bool = False
) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=digital_signature,
        key_cert_sign=key_cert_sign,
        crl_sign=crl_sign,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
