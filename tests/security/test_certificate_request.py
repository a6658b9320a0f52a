"""Which certificate signing requests are accepted and rejected."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from blixard.model.errors import BlixardError, Code
from blixard.security.certificate_request import NAMES_MAX, new_request, read_request
from blixard.security.certificates import new_key


def test_valid_request_round_trips() -> None:
    key = new_key()
    requested = read_request(new_request(key, name="n1", names=("::1", "N1.example.org", "::1")))
    assert requested.key == key.public_key()
    assert (requested.name, requested.names) == ("n1", ("n1.example.org", "::1"))


def pem(
    names: list[x509.GeneralName],
    subject: tuple[str, ...] = ("n1",),
    curve: Callable[[], ec.EllipticCurve] = ec.SECP256R1,
) -> bytes:
    builder = x509.CertificateSigningRequestBuilder(
        x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name) for name in subject])
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    signed = builder.sign(ec.generate_private_key(curve()), hashes.SHA256())
    return signed.public_bytes(serialization.Encoding.PEM)


def tampered() -> bytes:
    signed = x509.load_pem_x509_csr(pem([]))
    data = bytearray(signed.public_bytes(serialization.Encoding.DER))
    data[data.index(b"n1") + 1] ^= 3
    changed = x509.load_der_x509_csr(bytes(data))
    return changed.public_bytes(serialization.Encoding.PEM)


@pytest.mark.parametrize(
    ("make", "expected"),
    [
        (lambda: b"", "not a PEM certificate signing request"),
        (
            lambda: b"-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n",
            "not a PEM certificate signing request",
        ),
        (lambda: pem([], curve=ec.SECP384R1), "P-256"),
        (tampered, "not signed by the key"),
        (lambda: pem([], subject=()), "common name"),
        (lambda: pem([], subject=("n1", "n2")), "common name"),
        (lambda: pem([x509.UniformResourceIdentifier("blixard://c/n/2")]), "neither a DNS name"),
        (lambda: pem([x509.DNSName("2.c1.blixard.internal")]), "is reserved for the node names"),
        (lambda: pem([x509.DNSName("*.example.org")]), "neither a DNS name"),
        (lambda: pem([x509.DNSName(f"h{n}") for n in range(NAMES_MAX + 1)]), "at most"),
    ],
)
def test_invalid_request_is_rejected(make: Callable[[], bytes], expected: str) -> None:
    with pytest.raises(BlixardError, match=expected) as caught:
        read_request(make())
    assert (caught.value.code, caught.value.field) == (
        Code.INVALID_ARGUMENT,
        "certificate_request",
    )
