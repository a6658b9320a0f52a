"""The node identity in a certificate has exactly one valid form."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from blixard.model.errors import BlixardError, Code
from blixard.security.certificates import certificate_pem, new_ca, new_key, new_node_certificate
from blixard.security.node_identity import NodeIdentity, identity_from_pem, identity_of

NOW = datetime(2030, 1, 1, tzinfo=UTC)
CLUSTER = "6c0f3c0e-5b1e-4a0b-9a52-3c9f8d1f2a77"


def certificate(uris: Sequence[str]) -> x509.Certificate:
    key, name = new_key(), x509.Name([])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, NOW, NOW)
    if uris:
        names = [x509.UniformResourceIdentifier(uri) for uri in uris]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(key, hashes.SHA256())


@pytest.mark.parametrize("number", [1, 77, 2**53 - 1])
def test_node_certificate_contains_its_identity(number: int) -> None:
    ca_key, key = new_key(), new_key()
    ca = new_ca(ca_key, cluster_id=CLUSTER, now=NOW)
    identity = NodeIdentity(cluster_id=CLUSTER, name="Host-1", number=number)
    issued = new_node_certificate(
        key.public_key(), ca, ca_key, identity=identity, names=["localhost"], now=NOW
    )
    assert identity_of(issued) == identity_from_pem(certificate_pem(issued)) == identity
    with pytest.raises(BlixardError):
        identity_of(ca)


@pytest.mark.parametrize(
    "uris",
    [
        [],
        ["blixard://c1/n1"],  # the form that version 0.2.0 wrote
        ["blixard://c1"],
        ["blixard://c1/n1/0"],
        ["blixard://c1/n1/07"],
        ["blixard://c1/n1/+7"],
        ["blixard://c1/n1/7/"],
        ["blixard://c1/n1/7/8"],
        ["blixard://c1/n1/7?x"],
        ["blixard://c1/n 1/7"],
        ["blixard://c1//7"],
        ["blixard:///n1/7"],
        ["BLIXARD://c1/n1/7"],
        ["https://c1/n1/7"],
        ["c1/n1/7"],
        [f"blixard://c1/n1/{2**53}"],
        ["blixard://c1/n1/99999999999999999999"],
        ["blixard://c1/n1/7", "blixard://c1/n2/8"],
        ["blixard://c1/n1/7", "https://example.org"],
    ],
)
def test_any_other_uri_is_unauthenticated(uris: list[str]) -> None:
    with pytest.raises(BlixardError) as caught:
        identity_of(certificate(uris))
    assert caught.value.code is Code.UNAUTHENTICATED


def test_unparsable_certificate_is_rejected() -> None:
    with pytest.raises(BlixardError, match="cannot be parsed"):
        identity_from_pem(b"garbage")


@pytest.mark.parametrize(
    "change", [{"number": 0}, {"number": 2**53}, {"name": "a/b"}, {"name": ""}, {"cluster_id": "é"}]
)
def test_invalid_identity_has_no_uri(change: dict[str, object]) -> None:
    fields: dict[str, object] = {"cluster_id": "c1", "name": "n1", "number": 1}
    identity = NodeIdentity(**fields | change)  # type: ignore[arg-type]
    with pytest.raises(BlixardError) as caught:
        _ = identity.uri
    assert caught.value.code is Code.INVALID_ARGUMENT
