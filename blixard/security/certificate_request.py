"""Creates and parses certificate signing requests (PKCS #10) for the cluster CA.

A request proves that its sender has the private key for the certificate. The request contains the
node's name and the host names and addresses at which clients reach the node. The cluster, not the
sender, assigns the identity in the certificate. The certificate also carries the node's peer ID,
the public half of a second key (Ed25519), which needs its own proof of possession. That proof is
stored in an attribute of the request.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import AttributeOID, NameOID

from blixard.model.errors import BlixardError, invalid
from blixard.security.certificates import PrivateKey, PublicKey, alternative_names
from blixard.security.node_identity import names_of
from blixard.security.peer_id import PeerKey, create_proof, verify_proof

_FIELD = "certificate_request"
NAMES_MAX = 100


class CertificateRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed certificate request.

    `key` is the public key to certify, `name` is the node's name, and `names` are the node's host
    names and addresses.

    `peer_id` has been verified. It is empty if the sender has no peer ID.
    """

    key: PublicKey
    name: str
    names: tuple[str, ...]
    peer_id: str = ""


def new_request(
    key: PrivateKey, *, name: str, names: Sequence[str], peer_key: PeerKey | None = None
) -> bytes:
    """Return a PEM request.

    :raises BlixardError: INVALID_ARGUMENT for an invalid host name.
    """
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = x509.CertificateSigningRequestBuilder().subject_name(subject)
    if names:
        hosts = x509.SubjectAlternativeName(alternative_names(names))
        builder = builder.add_extension(hosts, critical=False)
    if peer_key is not None:
        proof = create_proof(peer_key, key.public_key())
        builder = builder.add_attribute(AttributeOID.UNSTRUCTURED_NAME, proof)
    request = builder.sign(key, hashes.SHA256())
    return request.public_bytes(serialization.Encoding.PEM)


def read_request(pem: bytes) -> CertificateRequest:
    """Parse and verify a request.

    :raises BlixardError: INVALID_ARGUMENT if it is invalid.
    """
    try:
        request = x509.load_pem_x509_csr(pem)
        key, signed = request.public_key(), request.is_signature_valid
        subject = request.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        hosts = names_of(request)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise invalid(_FIELD, "is not a PEM certificate signing request") from error
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise invalid(_FIELD, "must be for a P-256 key")
    if not signed:
        raise invalid(_FIELD, "is not signed by the key that it contains")
    if len(subject) != 1:
        raise invalid(_FIELD, "must have the node's name as its only common name")
    names = tuple(str(name.value) for name in hosts)
    if len(names) > NAMES_MAX:
        raise invalid(_FIELD, f"has {len(names)} names: at most {NAMES_MAX}")
    try:
        alternative_names(names)
    except BlixardError as error:
        raise invalid(_FIELD, error.message) from error
    return CertificateRequest(
        key=key, name=str(subject[0].value), names=names, peer_id=_peer_id(request, key)
    )


def _peer_id(request: x509.CertificateSigningRequest, key: PublicKey) -> str:
    try:
        proof = request.attributes.get_attribute_for_oid(AttributeOID.UNSTRUCTURED_NAME).value
        return verify_proof(proof, key)
    except x509.AttributeNotFound:
        return ""
    except ValueError as error:
        raise invalid(_FIELD, str(error)) from error
