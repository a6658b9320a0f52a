"""Creates and loads a node's copy of the cluster CA. Only Raft voters have the CA key. Blocking.

A missing or damaged CA is an error and is never replaced automatically, because clients and nodes
have pinned the CA. A node that was never given the key has a marker file instead. The marker
distinguishes such a node from one that has lost the key.
"""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from blixard.model.errors import BlixardError, Code
from blixard.security import keyfiles
from blixard.security.certificate_request import CertificateRequest
from blixard.security.certificates import (
    PrivateKey,
    certificate_pem,
    key_pem,
    matches_key,
    new_ca,
    new_key,
    new_node_certificate,
)
from blixard.security.node_identity import NodeIdentity, cluster_uri, uris_of

CERTIFICATE, KEY, NO_KEY_MARKER = "ca.pem", "ca.key", "ca.key.with-voters"
_NO_KEY_MARKER_TEXT = b"The key of this cluster's CA is with its voters, and this node was none.\n"


class Authority(msgspec.Struct, frozen=True, kw_only=True):
    """The CA certificate and, if this node has it, the CA key. ``repr`` omits the key."""

    certificate: x509.Certificate
    key: PrivateKey | None

    def __repr__(self) -> str:
        return f"Authority({self.sha256}, {'with' if self.key else 'without'} key)"

    @property
    def sha256(self) -> str:
        """SHA-256 of the certificate's DER in hex, for people to compare and clients to pin."""
        return self.certificate.fingerprint(hashes.SHA256()).hex()

    def certify(
        self, request: CertificateRequest, identity: NodeIdentity, *, now: datetime
    ) -> x509.Certificate:
        """Issue the certificate that a node has requested.

        :raises BlixardError: PERMISSION_DENIED if the request is for another node's name;
            UNAVAILABLE if this node does not have the CA key.
        """
        if request.name != identity.name:
            raise BlixardError(
                Code.PERMISSION_DENIED,
                f"the certificate request is for {request.name!r}, but was sent by {identity.name}",
                field="certificate_request",
            )
        return new_node_certificate(
            request.key,
            self.certificate,
            self.signing_key,
            identity=identity,
            names=request.names,
            now=now,
            peer_id=request.peer_id,
        )

    @property
    def signing_key(self) -> PrivateKey:
        """The CA key.

        :raises BlixardError: UNAVAILABLE if this node does not have the key.
        """
        if self.key is None:
            raise BlixardError(
                Code.UNAVAILABLE,
                "this node does not have the cluster's CA key: send the request to a voter",
            )
        return self.key


def create(directory: Path, *, cluster_id: str, now: datetime) -> None:
    """Create a directory with the CA of a new cluster.

    :raises OSError: if the directory cannot be written, or exists and is not empty.
    """
    key = new_key()
    ca = new_ca(key, cluster_id=cluster_id, now=now)
    keyfiles.create_directory(directory, file_contents(certificate_pem(ca), key_pem(key)))


def file_contents(certificate: bytes, key: bytes | None) -> dict[str, bytes]:
    """Return the contents of a node's CA files by file name. `key` is None for a non-voter."""
    return {CERTIFICATE: certificate} | (
        {KEY: key} if key else {NO_KEY_MARKER: _NO_KEY_MARKER_TEXT}
    )


def add_key(directory: Path, key: bytes, certificate: x509.Certificate) -> None:
    """Store the CA key (PEM) on a node that has become a voter.

    :raises BlixardError: INTERNAL if the key does not match `certificate`.
    :raises OSError: if the key cannot be written.
    """
    loaded = load_pem_private_key(key, password=None)
    if not isinstance(loaded, PrivateKey) or not matches_key(certificate, loaded):
        raise BlixardError(Code.INTERNAL, "the received key does not belong to the cluster's CA")
    keyfiles.write(directory / KEY, key)
    (directory / NO_KEY_MARKER).unlink(missing_ok=True)


def load(directory: Path, *, cluster_id: str, now: datetime) -> Authority:
    """Load the CA from a node's directory.

    :raises BlixardError: FAILED_PRECONDITION if the CA is incomplete, damaged, readable by other
        users, from another cluster, or outside its validity period.
    :raises OSError: if files cannot be read.
    """
    try:
        ca = x509.load_pem_x509_certificate((directory / CERTIFICATE).read_bytes())
        key = _load_key(directory)
    except FileNotFoundError as error:
        raise damaged_ca_error(directory, f"{error.filename} is missing") from error
    except (ValueError, TypeError) as error:
        raise damaged_ca_error(directory, "the CA cannot be parsed") from error
    if key is not None and not matches_key(ca, key):
        raise damaged_ca_error(directory, f"{KEY} is not the key of {CERTIFICATE}")
    if (uris := uris_of(ca)) != [cluster_uri(cluster_id)]:
        raise damaged_ca_error(
            directory, f"the CA belongs to {', '.join(uris)}, not to cluster {cluster_id}"
        )
    if not ca.not_valid_before_utc <= now < ca.not_valid_after_utc:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{directory}: the CA is valid from {ca.not_valid_before_utc} to "
            f"{ca.not_valid_after_utc}, but this host's clock reads {now}: correct the clock",
        )
    return Authority(certificate=ca, key=key)


def damaged_ca_error(directory: Path, problem: str) -> BlixardError:
    """Return the error for a directory whose CA is incomplete or damaged."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{directory}: {problem}; restore the directory from a backup, or move it away to create a "
        "new CA, which must then be distributed to every client and node",
    )


def _load_key(directory: Path) -> PrivateKey | None:
    if not (directory / KEY).exists() and (directory / NO_KEY_MARKER).exists():
        return None
    key = load_pem_private_key(keyfiles.read_private(directory / KEY), password=None)
    if not isinstance(key, PrivateKey):
        raise TypeError("not an elliptic curve key")
    return key
