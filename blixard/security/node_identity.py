"""Encodes and parses the node identity that a certificate contains. Does no I/O.

The identity is the URI ``blixard://CLUSTER/NAME/NUMBER``. Each node also has a synthetic host name
that is independent of its address, so that TLS host name verification can check that a connection
reached the intended node.
"""

from __future__ import annotations

import re

import msgspec
from cryptography import x509

from blixard.model.errors import BlixardError, Code, invalid

_SCHEME = "blixard://"
_ID = re.compile(r"[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?")
_NUMBER = re.compile(r"[1-9][0-9]{0,15}")
NUMBER_MAX = 2**53 - 1
NODE_HOST_SUFFIX = ".blixard.internal"
"""Suffix of the nodes' synthetic host names. Not in DNS (ICANN reserved ``internal``)."""


class NodeIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """One node of one cluster. `number` is its ID in the consensus log and is never reused."""

    cluster_id: str
    name: str
    number: int

    @property
    def uri(self) -> str:
        """The identity URI in the node's certificate.

        :raises BlixardError: INVALID_ARGUMENT if a component is not valid in the URI.
        """
        if not 1 <= self.number <= NUMBER_MAX:
            raise invalid("number", f"{self.number} is out of range: 1 to {NUMBER_MAX}")
        cluster, name = cluster_uri(self.cluster_id), _check_uri_part("node_name", self.name)
        return f"{cluster}/{name}/{self.number}"

    @property
    def host(self) -> str:
        """The synthetic host name that is unique to this node."""
        return f"{self.number}.{self.cluster_id.lower()}{NODE_HOST_SUFFIX}"


def cluster_uri(cluster_id: str) -> str:
    """Return the URI in the CA certificate.

    :raises BlixardError: INVALID_ARGUMENT if `cluster_id` is not valid in a URI.
    """
    return f"{_SCHEME}{_check_uri_part('cluster_id', cluster_id)}"


def identity_of(certificate: x509.Certificate) -> NodeIdentity:
    """Return the node identity in a certificate. Verifying the signature is left to TLS.

    :raises BlixardError: UNAUTHENTICATED unless there is exactly one identity, in canonical form.
    """
    try:
        uris = uris_of(certificate)
    except ValueError:
        uris = []
    parts = uris[0].removeprefix(_SCHEME).split("/") if len(uris) == 1 else []
    if len(parts) == 3 and _NUMBER.fullmatch(parts[2]) and int(parts[2]) <= NUMBER_MAX:
        identity = NodeIdentity(cluster_id=parts[0], name=parts[1], number=int(parts[2]))
        if (
            _ID.fullmatch(identity.cluster_id)
            and _ID.fullmatch(identity.name)
            and identity.uri == uris[0]
        ):
            return identity
    raise BlixardError(
        Code.UNAUTHENTICATED,
        f"the certificate contains no node identity ({_SCHEME}CLUSTER/NAME/NUMBER)",
    )


def identity_from_pem(pem: bytes) -> NodeIdentity:
    """Return the identity in the first PEM certificate. Raises as `identity_of` does."""
    try:
        certificate = x509.load_pem_x509_certificate(pem)
    except ValueError as error:
        raise BlixardError(Code.UNAUTHENTICATED, "the certificate cannot be parsed") from error
    return identity_of(certificate)


def names_of(
    certificate: x509.Certificate | x509.CertificateSigningRequest,
) -> tuple[x509.GeneralName, ...]:
    """Return the subject alternative names.

    :raises ValueError: for malformed extensions.
    """
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return ()
    return tuple(extension.value)


def uris_of(certificate: x509.Certificate) -> list[str]:
    """Return the URIs among the alternative names.

    :raises ValueError: for malformed extensions.
    """
    names = names_of(certificate)
    return [name.value for name in names if isinstance(name, x509.UniformResourceIdentifier)]


def _check_uri_part(field: str, value: str) -> str:
    if _ID.fullmatch(value) is None:
        raise invalid(
            field, f"{value!r} is not valid: 1 to 63 letters, digits and inner hyphens (ASCII)"
        )
    return value
