"""Peer IDs in certificates: issuance, proof of ownership, and upgrades of nodes without one."""

from __future__ import annotations

import stat
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import x25519
from cryptography.x509.oid import AttributeOID, NameOID

from blixard.model.errors import BlixardError, Code
from blixard.security import authority, keyfiles
from blixard.security.certificate_request import new_request, read_request
from blixard.security.certificates import (
    PrivateKey,
    certificate_pem,
    new_key,
    new_node_certificate,
)
from blixard.security.node_identity import NodeIdentity, identity_of
from blixard.security.peer_id import (
    KEY_FILE,
    certified_id,
    create_proof,
    ensure_peer_key,
    host_of,
    id_of,
    new_peer_key,
)
from blixard.security.pki import NODE_FILE, NodeCredentials, ensure, install_certificate, node_file

NOW = datetime(2030, 1, 1, tzinfo=UTC)
IDENTITY = NodeIdentity(cluster_id="c1", name="n1", number=7)


def start_node(pki: Path) -> NodeCredentials:
    return ensure(pki, identity=IDENTITY, names=["n1.example.org"], now=NOW)


def id_in(credentials: NodeCredentials) -> str:
    return certified_id(x509.load_pem_x509_certificate(credentials.cert_pem))


def request_with_proof(key: PrivateKey, proof: bytes) -> bytes:
    """Return a certificate request with `proof` as the proof of its peer ID."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "n1")])
    builder = x509.CertificateSigningRequestBuilder(subject)
    request = builder.add_attribute(AttributeOID.UNSTRUCTURED_NAME, proof).sign(
        key, hashes.SHA256()
    )
    return request.public_bytes(serialization.Encoding.PEM)


def test_node_keeps_its_peer_id_across_certificates(tmp_path: Path) -> None:
    pki = tmp_path / "pki"
    first = start_node(pki)
    second = ensure(pki, identity=IDENTITY, names=["renamed"], now=NOW)
    assert first.cert_pem != second.cert_pem
    assert id_in(first) == id_in(second) == id_of(ensure_peer_key(pki))
    assert stat.S_IMODE((pki / KEY_FILE).stat().st_mode) == 0o600


def test_upgraded_founder_gets_a_peer_id_at_its_next_start(tmp_path: Path) -> None:
    pki = tmp_path / "pki"
    authority.create(pki, cluster_id="c1", now=NOW)
    ca, key = authority.load(pki, cluster_id="c1", now=NOW), new_key()
    old = new_node_certificate(
        key.public_key(),
        ca.certificate,
        ca.signing_key,
        identity=IDENTITY,
        names=["n1.example.org"],
        now=NOW,
    )
    keyfiles.write(pki / NODE_FILE, node_file(key, old, ca.certificate))
    assert certified_id(old) == ""
    found = start_node(pki)
    assert (found.issue_reason, id_in(found)) == (
        "the host names or addresses changed",
        id_of(ensure_peer_key(pki)),
    )
    assert not start_node(pki).issue_reason


def test_issued_certificate_must_have_the_peer_id_of_the_node(
    tmp_path: Path,
) -> None:
    pki, names = tmp_path / "pki", ["n1.example.org"]
    start_node(pki)
    ca = authority.load(pki, cluster_id="c1", now=NOW)
    (pki / authority.KEY).rename(pki / authority.NO_KEY_MARKER)

    def issue_and_install(requested_by: bytes) -> NodeCredentials:
        issued = certificate_pem(ca.certify(read_request(requested_by), IDENTITY, now=NOW))
        return install_certificate(pki, key, issued, ca_key=b"", identity=IDENTITY, now=NOW)

    key = new_key()
    own = ensure_peer_key(pki)
    assert id_in(
        issue_and_install(new_request(key, name="n1", names=names, peer_key=own))
    ) == id_of(own)
    assert start_node(pki).renewal_reason == ""
    for other in (None, new_peer_key()):
        with pytest.raises(BlixardError, match="does not match the request"):
            issue_and_install(new_request(key, name="n1", names=names, peer_key=other))
    assert id_in(start_node(pki)) == id_of(own)


def test_request_must_prove_ownership_of_its_peer_id() -> None:
    key, owner = new_key(), new_peer_key()
    proof = create_proof(owner, key.public_key())
    assert read_request(request_with_proof(key, proof)).peer_id == id_of(owner)

    thief = create_proof(new_peer_key(), key.public_key())
    stolen = thief.replace(thief.split(b":")[1], id_of(owner).encode())
    for bad_proof, expected in (
        (stolen, "did not sign this request"),
        (
            create_proof(owner, new_key().public_key()),
            "did not sign this request",
        ),  # a replayed proof
        (proof[:-1], "is malformed"),
        (proof + b"\n", "is malformed"),
        (id_of(owner).encode(), "is malformed"),
        (b"", "is malformed"),
    ):
        with pytest.raises(BlixardError, match=expected) as caught:
            read_request(request_with_proof(key, bad_proof))
        found = (caught.value.code, caught.value.field)
        assert found == (Code.INVALID_ARGUMENT, "certificate_request")


def test_peer_id_cannot_be_requested_as_a_host_name() -> None:
    host = host_of(id_of(new_peer_key()))
    with pytest.raises(BlixardError, match="is reserved for the node names"):
        new_request(new_key(), name="n1", names=[host])


@pytest.mark.parametrize("bad", ["", "ab", "AB" * 32, "g" * 64, "ab" * 33])
def test_invalid_peer_id_has_no_host_name(bad: str) -> None:
    with pytest.raises(BlixardError, match="64 hex digits"):
        host_of(bad)


def test_peer_id_is_read_only_in_its_canonical_form(tmp_path: Path) -> None:
    certificate = x509.load_pem_x509_certificate(start_node(tmp_path / "pki").cert_pem)
    assert identity_of(certificate) == IDENTITY

    own, host = certified_id(certificate), host_of(certified_id(certificate))
    other = host_of(id_of(new_peer_key()))
    last = {"a": "b", "q": "r"}[host[51]]  # the bits after the 256th must be 0
    for names, found in (
        ([host], own),
        ([host, other], ""),
        ([host[:51] + last + host[52:]], ""),
        ([host.upper()], ""),
        ([f"x.{host}"], ""),
        (["n1.example.org"], ""),
    ):
        key = new_key()
        builder = x509.CertificateBuilder(
            x509.Name([]), x509.Name([]), key.public_key(), 1, NOW, NOW
        )
        alternative = x509.SubjectAlternativeName([x509.DNSName(name) for name in names])
        signed = builder.add_extension(alternative, critical=False).sign(key, hashes.SHA256())
        assert certified_id(signed) == found, names


def test_damaged_peer_key_is_never_replaced_automatically(tmp_path: Path) -> None:
    pki = tmp_path / "pki"
    start_node(pki)
    other = x25519.X25519PrivateKey.generate().private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    for content in (b"", b"damaged", other):
        (pki / KEY_FILE).write_bytes(content)
        with pytest.raises(
            BlixardError, match=r"peer\.key does not contain an Ed25519 key"
        ) as caught:
            start_node(pki)
        assert caught.value.code is Code.FAILED_PRECONDITION
        assert (pki / KEY_FILE).read_bytes() == content
