"""Creates a node's certificate at first start and renews it before it expires.

The directory holds the CA (see `blixard.security.authority`) and ``node.pem``. That file contains
the node's key, its certificate and the CA certificate, so that a renewal replaces them all
atomically. The node sends the CA certificate in each TLS handshake, because a joining host knows
only the hash of that certificate. Renewal does not change the peer key (see
`blixard.security.peer_id`).

A node that has the CA key renews its own certificate. Any other node requests a certificate from a
node with the key, and stores the result with `install_certificate`.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from blixard.model.errors import BlixardError, Code
from blixard.security import authority, keyfiles
from blixard.security.authority import Authority
from blixard.security.certificates import (
    PrivateKey,
    certificate_pem,
    is_signed_by,
    key_pem,
    matches_key,
    new_key,
    new_node_certificate,
    node_names,
)
from blixard.security.node_identity import NodeIdentity, names_of
from blixard.security.peer_id import adopt_reserved_key, certified_id, ensure_peer_key, id_of

NODE_FILE = "node.pem"


class _NodeFile(msgspec.Struct, frozen=True):
    """The content of ``node.pem``. `chain` holds the certificates after the node's certificate."""

    certificate: x509.Certificate
    key: PrivateKey
    chain: list[x509.Certificate]


class NodeCredentials(msgspec.Struct, frozen=True, kw_only=True):
    """A node's TLS credentials, in PEM as gRPC needs them. ``repr`` omits the key.

    In a connection between two nodes, the client and the server each present `chain_pem` with
    `key_pem` and trust only `ca_cert_pem`.

    - ``ca_fingerprint``: SHA-256 (hex) of the CA's DER, for people to compare and clients to pin.
    - ``not_after``: expiry of the node certificate, in UTC.
    - ``node_file``: the PEM file with the node's key and certificates.
    - ``issue_reason``: why the certificate was just issued; empty if the existing one was kept.
    - ``renewal_reason``: why a new certificate must be requested from another node; otherwise
      empty.
    - ``has_ca_key``: whether this node has the CA key.
    """

    ca_cert_pem: bytes
    cert_pem: bytes
    key_pem: bytes
    ca_fingerprint: str
    not_after: datetime
    node_file: Path
    issue_reason: str = ""
    renewal_reason: str = ""
    has_ca_key: bool = True

    def __repr__(self) -> str:
        return f"NodeCredentials(ca={self.ca_fingerprint}, not_after={self.not_after})"

    @property
    def chain_pem(self) -> bytes:
        """The node's certificate, then the CA's."""
        return self.cert_pem + self.ca_cert_pem


def ensure(
    directory: Path,
    *,
    identity: NodeIdentity,
    names: Sequence[str],
    now: datetime,
    force_renewal: bool = False,
) -> NodeCredentials:
    """Load the credentials, creating or renewing them as needed. Blocking; one caller at a time.

    The node's certificate is reissued if its names (including the peer ID) change, if less than a
    third of its lifetime is left, or if it is missing, damaged or from another CA.

    :param directory: created with mode 0700 if missing. Its parent must exist.
    :param names: DNS names and IP addresses at which clients reach this node.
    :param now: the current time, with a time zone.
    :param force_renewal: reissue the certificate even if it is valid.
    :raises BlixardError: FAILED_PRECONDITION if the CA is incomplete, damaged, readable by other
        users, from another cluster or outside its validity period, or if a node without the CA key
        has no certificate that other nodes accept; INVALID_ARGUMENT for an invalid name;
        UNAVAILABLE if files cannot be written or read.
    """
    node_names(identity, names, "")  # reject an invalid name before creating anything
    try:
        keyfiles.remove_temporary_files(directory.parent)
        if not directory.is_dir() or not any(directory.iterdir()):
            authority.create(directory, cluster_id=identity.cluster_id, now=now)
        keyfiles.remove_temporary_files(directory)
        ca = authority.load(directory, cluster_id=identity.cluster_id, now=now)
        adopt_reserved_key(directory)
        current, peer_id = _load_node(directory / NODE_FILE), id_of(ensure_peer_key(directory))
        expected_names = node_names(identity, names, peer_id)
        reason = _renewal_reason(current, ca.certificate, expected_names, now) or (
            "renewal was requested" if force_renewal else ""
        )
        if ca.key is None:
            if current is None or not _is_valid(current.certificate, ca.certificate, now):
                raise _cannot_renew_error(directory, reason)
            return _credentials(
                directory, ca, current.certificate, current.key, renewal_reason=reason
            )
        if current is not None and not reason:
            return _credentials(directory, ca, current.certificate, current.key)
        key = new_key()
        certificate = new_node_certificate(
            key.public_key(),
            ca.certificate,
            ca.key,
            identity=identity,
            names=names,
            now=now,
            peer_id=peer_id,
        )
        keyfiles.write(directory / NODE_FILE, node_file(key, certificate, ca.certificate))
    except OSError as error:
        raise _write_error(directory, error) from error
    return _credentials(directory, ca, certificate, key, issue_reason=reason)


def install_certificate(
    directory: Path,
    key: PrivateKey,
    certificate: bytes,
    *,
    ca_key: bytes,
    identity: NodeIdentity,
    now: datetime,
) -> NodeCredentials:
    """Store a certificate (PEM) that another node issued for `key`.

    Blocking; one caller at a time.

    :param ca_key: the CA key (PEM) for a voter; empty for other nodes.
    :raises BlixardError: INTERNAL if the certificate does not match the request. Also raises the
        errors of `ensure`.
    """
    try:
        ca = authority.load(directory, cluster_id=identity.cluster_id, now=now)
        issued = x509.load_pem_x509_certificate(certificate)
        peer_id_matches = certified_id(issued) == id_of(ensure_peer_key(directory))
        if not (
            peer_id_matches and matches_key(issued, key) and _is_valid(issued, ca.certificate, now)
        ):
            raise BlixardError(Code.INTERNAL, "the received certificate does not match the request")
        if ca_key and ca.key is None:
            authority.add_key(directory, ca_key, ca.certificate)
            ca = authority.load(directory, cluster_id=identity.cluster_id, now=now)
        keyfiles.write(directory / NODE_FILE, node_file(key, issued, ca.certificate))
    except OSError as error:
        raise _write_error(directory, error) from error
    return _credentials(directory, ca, issued, key, issue_reason="renewed by another node")


def node_file(key: PrivateKey, certificate: x509.Certificate, ca: x509.Certificate) -> bytes:
    """Return the content of ``node.pem``."""
    return key_pem(key) + certificate_pem(certificate) + certificate_pem(ca)


def server_ssl_context(credentials: NodeCredentials) -> ssl.SSLContext:
    """Return a TLS server context that presents the node's certificate."""
    context = client_verifying_context(credentials)
    context.load_cert_chain(credentials.node_file)
    return context


def client_verifying_context(credentials: NodeCredentials) -> ssl.SSLContext:
    """Return a TLS server context that has no certificate of its own yet.

    Only TLS 1.3 is allowed. Blixard's own clients and all current clients support it (Python with
    OpenSSL 1.1.1 suffices). Excluding TLS 1.2 removes renegotiation, CBC suites and RSA key
    exchange.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # A client certificate from the cluster CA is an optional alternative to a token.
    context.verify_mode = ssl.CERT_OPTIONAL
    context.load_verify_locations(cadata=credentials.ca_cert_pem.decode())
    context.set_alpn_protocols(["http/1.1"])
    return context


def _credentials(
    directory: Path,
    ca: Authority,
    certificate: x509.Certificate,
    key: PrivateKey,
    *,
    issue_reason: str = "",
    renewal_reason: str = "",
) -> NodeCredentials:
    return NodeCredentials(
        ca_cert_pem=certificate_pem(ca.certificate),
        cert_pem=certificate_pem(certificate),
        key_pem=key_pem(key),
        ca_fingerprint=ca.sha256,
        not_after=certificate.not_valid_after_utc,
        node_file=directory / NODE_FILE,
        issue_reason=issue_reason,
        renewal_reason=renewal_reason,
        has_ca_key=ca.key is not None,
    )


def _load_node(path: Path) -> _NodeFile | None:
    """Load the node's certificate and key. Return None if missing, damaged or mismatched."""
    try:
        data = keyfiles.read_private(path)
        certificate, *others = x509.load_pem_x509_certificates(data)
        key = load_pem_private_key(data, password=None)
    except (FileNotFoundError, ValueError, TypeError):
        return None
    if not isinstance(key, PrivateKey) or not matches_key(certificate, key):
        return None
    return _NodeFile(certificate, key, others)


def _renewal_reason(
    current: _NodeFile | None,
    ca: x509.Certificate,
    names: x509.SubjectAlternativeName,
    now: datetime,
) -> str:
    """Return why the node needs a new certificate, or '' if it does not."""
    if current is None:
        return "there is no readable certificate"
    certificate = current.certificate
    if not is_signed_by(certificate, ca):
        return "the current certificate was not issued by this CA"
    not_before, not_after = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now < not_before:
        return "the current certificate is not valid yet"
    if now >= not_after:
        return "the current certificate has expired"
    if names_of(certificate) != tuple(names):
        return "the host names or addresses changed"
    if current.chain != [ca]:
        return "the CA certificate is missing from the certificate file"
    if (due := renewal_time(certificate, ca)) and now > due:
        return "less than a third of the certificate's lifetime is left"
    return ""


def renewal_time(certificate: x509.Certificate, ca: x509.Certificate) -> datetime | None:
    """Return the renewal time of a node's certificate: when a third of its lifetime is left.

    Return None if the certificate expires at the same time as the CA, because a new certificate
    could not outlast the CA either.
    """
    not_before, not_after = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return not_after - (not_after - not_before) / 3 if not_after < ca.not_valid_after_utc else None


def _is_valid(certificate: x509.Certificate, ca: x509.Certificate, now: datetime) -> bool:
    """Return whether other nodes accept the certificate."""
    is_current = certificate.not_valid_before_utc <= now < certificate.not_valid_after_utc
    return is_current and is_signed_by(certificate, ca)


def _cannot_renew_error(directory: Path, reason: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{directory}: other nodes do not accept this node's certificate ({reason}). If this "
        "host's clock is right, run 'blixard cluster token create' on another node, and then here "
        "'blixardd --renew-certificate NODE:8001 --token-file FILE'. The node keeps its VMs",
    )


def _write_error(directory: Path, error: OSError) -> BlixardError:
    return BlixardError(
        Code.UNAVAILABLE, f"{directory}: cannot store certificates in this directory: {error}"
    )
