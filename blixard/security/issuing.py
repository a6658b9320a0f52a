"""Issues certificates, and passes the cluster's secrets to other nodes.

Secrets are read from the node's files on each request, encrypted to the recipient's key, and not
kept anywhere else. The sending and receiving code share this module so that they agree on the
format.
"""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import msgspec

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import TokenRecord
from blixard.security import authority, keyfiles
from blixard.security.authority import Authority
from blixard.security.caller_certificate import caller_uri
from blixard.security.certificate_request import CertificateRequest
from blixard.security.certificates import (
    PrivateKey,
    certificate_pem,
    key_pem,
    new_caller_certificate,
)
from blixard.security.node_identity import NodeIdentity
from blixard.security.secretbox import KEY_FILE
from blixard.security.wrapping import unwrap, wrap


class Secrets(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster's secrets. ``repr`` omits both keys.

    `state_key` is the content of the key file that decrypts secrets in the cluster state. `ca_key`
    is the CA key (PEM) for a Raft voter, and empty for other nodes. Both are empty for a witness,
    which is a voter that runs no VMs.
    """

    state_key: bytes
    ca_key: bytes

    def __repr__(self) -> str:
        return f"Secrets({'voter' if self.ca_key else 'no voter'})"


class IssuedCredentials(msgspec.Struct, frozen=True, kw_only=True):
    """Certificates in PEM, and `secrets` encrypted to the key in the certificate request."""

    certificate: bytes
    ca_certificate: bytes
    secrets: bytes


class Issuer:
    """Issues certificates and secrets from this node's key files.

    :param directory: holds the CA and the key that encrypts secrets in the state.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def issue(
        self,
        request: CertificateRequest,
        identity: NodeIdentity,
        *,
        voter: bool,
        now: datetime,
        witness: bool = False,
    ) -> IssuedCredentials:
        """Issue a node's certificate and secrets. Blocking.

        :param voter: whether the node also receives the CA key.
        :param witness: whether the node is a witness, which receives neither key.
        :raises BlixardError: PERMISSION_DENIED if the request is for another node's name;
            FAILED_PRECONDITION if the key files are damaged; UNAVAILABLE if they cannot be read or
            this node lacks the CA key.
        """
        ca = self._load_authority(identity.cluster_id, now)
        certificate = ca.certify(request, identity, now=now)
        secrets = Secrets(
            state_key=b"" if witness else self._read_state_key(),
            ca_key=key_pem(ca.signing_key) if voter and not witness else b"",
        )
        return IssuedCredentials(
            certificate=certificate_pem(certificate),
            ca_certificate=certificate_pem(ca.certificate),
            secrets=wrap(msgspec.msgpack.encode(secrets), request.key, identity.uri),
        )

    def issue_to_caller(
        self, request: CertificateRequest, token: TokenRecord, *, cluster_id: str, now: datetime
    ) -> bytes:
        """Issue a token's client certificate (PEM) for the key in the request. Blocking.

        :raises BlixardError: see `issue` for the error codes.
        """
        ca = self._load_authority(cluster_id, now)
        not_after = ca.certificate.not_valid_after_utc
        if token.expires_at_ms:
            not_after = min(not_after, datetime.fromtimestamp(token.expires_at_ms / 1000, UTC))
        certificate = new_caller_certificate(
            request.key,
            ca.certificate,
            ca.signing_key,
            subject=token.name[:64],
            uri=caller_uri(cluster_id, token.id),
            now=now,
            not_after=not_after,
        )
        return certificate_pem(certificate)

    def check(self, cluster_id: str, now: datetime) -> None:
        """Check that this node can issue certificates.

        :raises BlixardError: see `issue` for the error codes.
        """
        _ = self._load_authority(cluster_id, now).signing_key

    def _load_authority(self, cluster_id: str, now: datetime) -> Authority:
        try:
            return authority.load(self._directory, cluster_id=cluster_id, now=now)
        except OSError as error:
            raise _read_error(error) from error

    def _read_state_key(self) -> bytes:
        try:
            return keyfiles.read_private(self._directory / KEY_FILE)
        except OSError as error:
            raise _read_error(error) from error


def decrypt_secrets(box: bytes, key: PrivateKey, identity: NodeIdentity) -> Secrets:
    """Decrypt the secrets from `Issuer.issue`.

    :raises BlixardError: FAILED_PRECONDITION if the data is damaged or is for another node.
    """
    return msgspec.msgpack.decode(unwrap(box, key, identity.uri), type=Secrets)


def _read_error(error: OSError) -> BlixardError:
    return BlixardError(
        Code.UNAVAILABLE, f"this node cannot read its keys: {error.filename}: {error.strerror}"
    )
