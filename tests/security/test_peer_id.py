"""Peer ids: who gets one into a certificate, who does not, and nodes that had none."""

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
WHO = NodeIdentity(cluster_id="c1", name="n1", number=7)


def started(pki: Path) -> NodeCredentials:
    return ensure(pki, identity=WHO, names=["n1.example.org"], now=NOW)


def id_in(credentials: NodeCredentials) -> str:
    return certified_id(x509.load_pem_x509_certificate(credentials.cert_pem))


def asking(key: PrivateKey, said: bytes) -> bytes:
    """A request that says this of its peer id."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "n1")])
    builder = x509.CertificateSigningRequestBuilder(subject)
    request = builder.add_attribute(AttributeOID.UNSTRUCTURED_NAME, said).sign(key, hashes.SHA256())
    return request.public_bytes(serialization.Encoding.PEM)


def test_a_node_has_one_id_for_all_its_certificates(tmp_path: Path) -> None:
    pki = tmp_path / "pki"
    first = started(pki)
    second = ensure(pki, identity=WHO, names=["renamed"], now=NOW)
    assert first.cert_pem != second.cert_pem
    assert id_in(first) == id_in(second) == id_of(ensure_peer_key(pki))
    assert stat.S_IMODE((pki / KEY_FILE).stat().st_mode) == 0o600


def test_a_founder_of_before_gets_its_id_at_the_next_start(tmp_path: Path) -> None:
    pki = tmp_path / "pki"
    authority.create(pki, cluster_id="c1", now=NOW)
    ca, key = authority.load(pki, cluster_id="c1", now=NOW), new_key()
    old = new_node_certificate(
        key.public_key(),
        ca.certificate,
        ca.signing_key,
        identity=WHO,
        names=["n1.example.org"],
        now=NOW,
    )
    keyfiles.write(pki / NODE_FILE, node_file(key, old, ca.certificate))
    assert certified_id(old) == ""
    found = started(pki)
    assert (found.issue_reason, id_in(found)) == ("the names changed", id_of(ensure_peer_key(pki)))
    assert not started(pki).issue_reason


def test_what_a_voter_of_before_issues_is_taken_and_the_id_comes_later(tmp_path: Path) -> None:
    pki, names = tmp_path / "pki", ["n1.example.org"]
    started(pki)
    ca = authority.load(pki, cluster_id="c1", now=NOW)
    (pki / authority.KEY).rename(pki / authority.NO_KEY_MARKER)

    def taken(requested_by: bytes) -> NodeCredentials:
        issued = certificate_pem(ca.certify(read_request(requested_by), WHO, now=NOW))
        return install_certificate(pki, key, issued, ca_key=b"", identity=WHO, now=NOW)

    key = new_key()
    assert id_in(taken(new_request(key, name="n1", names=names))) == ""
    assert started(pki).renewal_reason == "the names changed"
    own = ensure_peer_key(pki)
    assert id_in(taken(new_request(key, name="n1", names=names, peer_key=own))) == id_of(own)
    assert started(pki).renewal_reason == ""
    with pytest.raises(BlixardError, match="not the one asked for"):
        taken(new_request(key, name="n1", names=names, peer_key=new_peer_key()))
    assert id_in(started(pki)) == id_of(own)


def test_a_request_proves_its_id() -> None:
    key, owner = new_key(), new_peer_key()
    proof = create_proof(owner, key.public_key())
    assert read_request(asking(key, proof)).peer_id == id_of(owner)

    thief = create_proof(new_peer_key(), key.public_key())
    stolen = thief.replace(thief.split(b":")[1], id_of(owner).encode())
    for said, why in (
        (stolen, "did not sign this request"),
        (
            create_proof(owner, new_key().public_key()),
            "did not sign this request",
        ),  # seen elsewhere
        (proof[:-1], "another form"),
        (proof + b"\n", "another form"),
        (id_of(owner).encode(), "another form"),
        (b"", "another form"),
    ):
        with pytest.raises(BlixardError, match=why) as caught:
            read_request(asking(key, said))
        found = (caught.value.code, caught.value.field)
        assert found == (Code.INVALID_ARGUMENT, "certificate_request")


def test_nobody_gets_an_id_as_a_host_name() -> None:
    host = host_of(id_of(new_peer_key()))
    with pytest.raises(BlixardError, match="would name a member"):
        new_request(new_key(), name="n1", names=[host])


@pytest.mark.parametrize("bad", ["", "ab", "AB" * 32, "g" * 64, "ab" * 33])
def test_what_is_no_id_has_no_host(bad: str) -> None:
    with pytest.raises(BlixardError, match="64 hex digits"):
        host_of(bad)


def test_an_id_is_read_in_its_one_form_beside_the_identity(tmp_path: Path) -> None:
    certificate = x509.load_pem_x509_certificate(started(tmp_path / "pki").cert_pem)
    assert identity_of(certificate) == WHO  # as 0.3.0 reads it: one URI

    own, host = certified_id(certificate), host_of(certified_id(certificate))
    other = host_of(id_of(new_peer_key()))
    last = {"a": "b", "q": "r"}[host[51]]  # the bits after the 256th are 0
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
        made = builder.add_extension(alternative, critical=False).sign(key, hashes.SHA256())
        assert certified_id(made) == found, names


def test_a_damaged_key_is_never_replaced_by_itself(tmp_path: Path) -> None:
    pki = tmp_path / "pki"
    started(pki)
    other = x25519.X25519PrivateKey.generate().private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    for content in (b"", b"damaged", other):
        (pki / KEY_FILE).write_bytes(content)
        with pytest.raises(BlixardError, match=r"peer\.key holds no Ed25519 key") as caught:
            started(pki)
        assert caught.value.code is Code.FAILED_PRECONDITION
        assert (pki / KEY_FILE).read_bytes() == content
