"""The CA and node certificates: their profile, a real TLS handshake, renewal, and kills."""

from __future__ import annotations

import ipaddress
import os
import resource
import socket
import ssl
import stat
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from blixard.model.errors import BlixardError, Code
from blixard.security import authority
from blixard.security.certificate_request import new_request, read_request
from blixard.security.certificates import certificate_pem, key_pem, new_key
from blixard.security.node_identity import NodeIdentity
from blixard.security.peer_id import ensure_peer_key, host_of, id_of
from blixard.security.pki import (
    NodeCredentials,
    ensure,
    install_certificate,
    renewal_time,
    server_ssl_context,
)

NOW = datetime(2030, 1, 1, tzinfo=UTC)
DAY = timedelta(days=1)
NAMES = ("n1.example.org", "localhost", "127.0.0.1", "::1")


def made(
    directory: Path,
    *,
    names: Sequence[str] = NAMES,
    now: datetime = NOW,
    cluster_id: str = "c1",
    node_name: str = "n1",
) -> NodeCredentials:
    identity = NodeIdentity(cluster_id=cluster_id, name=node_name, number=7)
    return ensure(directory, identity=identity, names=names, now=now)


@pytest.fixture
def pki(tmp_path: Path) -> Path:
    return tmp_path / "pki"


def test_first_start_makes_private_files_and_the_second_keeps_them(pki: Path) -> None:
    first = made(pki)
    second = made(pki, now=NOW + DAY)
    assert first.issue_reason
    assert not second.issue_reason
    assert (first.cert_pem, first.ca_cert_pem) == (second.cert_pem, second.ca_cert_pem)
    assert stat.S_IMODE(pki.stat().st_mode) == 0o700
    assert {path.name: stat.S_IMODE(path.stat().st_mode) for path in pki.iterdir()} == {
        "ca.pem": 0o600,
        "ca.key": 0o600,
        "node.pem": 0o600,
        "peer.key": 0o600,
    }
    assert os.listdir(pki.parent) == ["pki"]
    assert first.key_pem.decode() not in repr(first)


def test_profile_of_the_certificates(pki: Path) -> None:
    credentials = made(pki)
    ca = x509.load_pem_x509_certificate(credentials.ca_cert_pem)
    node = x509.load_pem_x509_certificate(credentials.cert_pem)
    constraints = ca.extensions.get_extension_for_class(x509.BasicConstraints)
    assert (constraints.critical, constraints.value) == (True, x509.BasicConstraints(True, 0))
    assert ca.extensions.get_extension_for_class(x509.KeyUsage).value.key_cert_sign
    assert ca.not_valid_after_utc == NOW + 3650 * DAY
    assert ca.fingerprint(hashes.SHA256()).hex() == credentials.ca_fingerprint

    node.verify_directly_issued_by(ca)
    assert not node.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    assert not node.extensions.get_extension_for_class(x509.KeyUsage).value.key_cert_sign
    assert list(node.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value) == [
        ExtendedKeyUsageOID.SERVER_AUTH,
        ExtendedKeyUsageOID.CLIENT_AUTH,
    ]
    names = node.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == [
        "localhost",
        "n1.example.org",
        "7.c1.blixard.internal",
        host_of(id_of(ensure_peer_key(pki))),
    ]
    assert names.get_values_for_type(x509.IPAddress) == [
        ipaddress.ip_address("127.0.0.1"),
        ipaddress.ip_address("::1"),
    ]
    assert names.get_values_for_type(x509.UniformResourceIdentifier) == ["blixard://c1/n1/7"]
    assert node.not_valid_after_utc == credentials.not_after == NOW + 365 * DAY
    assert ca.serial_number != node.serial_number


def handshake(server: ssl.SSLContext, client: ssl.SSLContext, name: str) -> str | None:
    """Run a handshake over a socket pair; the TLS version agreed on."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.settimeout(10)
        theirs.settimeout(10)

        def serve() -> None:
            try:
                with server.wrap_socket(theirs, server_side=True) as connection:
                    connection.sendall(b"hello")
            except OSError:
                theirs.close()  # the client refused; its side of the test says how

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            with client.wrap_socket(ours, server_hostname=name) as connection:
                assert connection.recv(5) == b"hello"
                return connection.version()
        finally:
            ours.close()
            thread.join()


def strict_client(credentials: NodeCredentials) -> ssl.SSLContext:
    context = ssl.create_default_context(cadata=credentials.ca_cert_pem.decode())
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    return context


@pytest.mark.parametrize("name", ["localhost", "n1.example.org", "127.0.0.1", "::1"])
def test_strict_clients_that_trust_the_ca_connect(pki: Path, name: str) -> None:
    credentials = made(pki, now=datetime.now(UTC))
    version = handshake(server_ssl_context(credentials), strict_client(credentials), name)
    assert version == "TLSv1.3"


def test_clients_refuse_other_names_and_other_clusters(pki: Path, tmp_path: Path) -> None:
    credentials = made(pki, now=datetime.now(UTC))
    other = made(tmp_path / "other", now=datetime.now(UTC))
    server = server_ssl_context(credentials)
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        handshake(server, strict_client(credentials), "n2.example.org")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(server, strict_client(other), "localhost")


def test_tls_1_2_is_refused(pki: Path) -> None:
    credentials = made(pki, now=datetime.now(UTC))
    client = strict_client(credentials)
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError):
        handshake(server_ssl_context(credentials), client, "localhost")


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"names": (*NAMES, "10.0.0.1")}, "the names changed"),
        ({"names": NAMES[:-1]}, "the names changed"),
        ({"node_name": "n2"}, "the names changed"),
        ({"names": tuple(reversed(NAMES))}, ""),
        ({"names": ("LOCALHOST.", *NAMES)}, ""),
        ({"now": NOW + 243 * DAY}, ""),
        ({"now": NOW + 244 * DAY}, "less than a third of its life is left"),
        ({"now": NOW + 700 * DAY}, "its life has ended"),
    ],
)
def test_when_the_certificate_is_issued_anew(
    pki: Path, changes: dict[str, Any], reason: str
) -> None:
    first = made(pki)
    second = made(pki, **changes)
    assert second.issue_reason == reason
    assert (second.cert_pem != first.cert_pem) == bool(reason)
    assert (second.key_pem != first.key_pem) == bool(reason)
    assert second.ca_fingerprint == first.ca_fingerprint


def test_no_certificate_outlives_the_ca_or_is_issued_in_vain(pki: Path) -> None:
    made(pki)
    late = made(pki, now=NOW + 3600 * DAY)
    assert late.not_after == NOW + 3650 * DAY
    assert made(pki, now=NOW + 3649 * DAY).cert_pem == late.cert_pem
    with pytest.raises(BlixardError, match="correct the clock"):
        made(pki, now=NOW + 3650 * DAY)
    with pytest.raises(BlixardError, match="correct the clock"):
        made(pki, now=NOW - DAY)


def test_damaged_or_foreign_node_certificate_is_replaced(pki: Path, tmp_path: Path) -> None:
    other = made(tmp_path / "other")
    first = made(pki)
    node = pki / "node.pem"
    whole = node.read_bytes()
    for damage in (b"", whole[:200], other.key_pem + first.cert_pem):
        node.write_bytes(damage)
        assert made(pki).issue_reason == "there is none that can be read"
    node.write_bytes(whole[:-40])
    assert made(pki).issue_reason == "the CA's certificate is missing beside the one held"
    node.write_bytes(other.node_file.read_bytes())
    assert made(pki).issue_reason == "the one held is not this CA's"
    node.unlink()
    assert made(pki).issue_reason
    assert made(pki).ca_fingerprint == first.ca_fingerprint


def test_a_broken_ca_is_an_error_and_never_replaced(pki: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    made(other)
    made(pki)
    for name in ("ca.pem", "ca.key"):
        path = pki / name
        whole = path.read_bytes()
        for damage in (None, b"", whole[:100], (other / name).read_bytes()):
            path.unlink(missing_ok=True)
            if damage is not None:
                path.touch(0o600)
                path.write_bytes(damage)
            with pytest.raises(BlixardError, match="restore the directory from a backup") as caught:
                made(pki)
            assert caught.value.code is Code.FAILED_PRECONDITION
            assert "PRIVATE" not in str(caught.value)
        path.write_bytes(whole)
    assert not made(pki).issue_reason


def test_the_certificate_of_version_0_2_0_is_replaced(pki: Path) -> None:
    """It has neither a number nor the CA's certificate behind it."""
    made(pki)
    ca = authority.load(pki, cluster_id="c1", now=NOW)
    assert ca.key is not None
    key = new_key()
    hosts = [x509.DNSName("localhost"), x509.UniformResourceIdentifier("blixard://c1/n1")]
    old = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "n1")]))
        .issuer_name(ca.certificate.subject)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(NOW)
        .not_valid_after(NOW + 365 * DAY)
        .add_extension(x509.SubjectAlternativeName(hosts), critical=False)
        .sign(ca.key, hashes.SHA256())
    )
    (pki / "node.pem").write_bytes(key_pem(key) + certificate_pem(old))
    again = made(pki)
    assert again.issue_reason == "the names changed"
    assert again.ca_fingerprint == ca.sha256


def keyless(pki: Path) -> None:
    """Make a directory as a node has it that is no voter."""
    (pki / "ca.key").unlink()
    (pki / "ca.key.with-voters").touch()


def test_a_node_without_the_cas_key_keeps_its_certificate_and_says_when_it_is_due(
    pki: Path,
) -> None:
    first = made(pki)
    keyless(pki)
    assert (made(pki).renewal_reason, made(pki).cert_pem) == ("", first.cert_pem)
    for changes, reason in (
        ({"names": NAMES[:-1]}, "the names changed"),
        ({"now": NOW + 300 * DAY}, "less than a third of its life is left"),
    ):
        later = made(pki, **changes)  # type: ignore[arg-type]
        assert (later.renewal_reason, later.issue_reason, later.cert_pem) == (
            reason,
            "",
            first.cert_pem,
        )
    with pytest.raises(BlixardError, match=r"its life has ended.*let it join anew"):
        made(pki, now=NOW + 365 * DAY)


def test_a_node_without_the_cas_key_takes_what_a_voter_issues(pki: Path, tmp_path: Path) -> None:
    made(pki)
    ca = authority.load(pki, cluster_id="c1", now=NOW)
    keyless(pki)
    later, identity = NOW + 300 * DAY, NodeIdentity(cluster_id="c1", name="n1", number=7)
    key = new_key()
    peer_key = ensure_peer_key(pki)
    requested = read_request(new_request(key, name="n1", names=NAMES, peer_key=peer_key))
    issued = certificate_pem(ca.certify(requested, identity, now=later))
    with pytest.raises(BlixardError, match="not the one asked for"):
        install_certificate(pki, new_key(), issued, ca_key=b"", identity=identity, now=later)
    taken = install_certificate(pki, key, issued, ca_key=b"", identity=identity, now=later)
    assert taken.not_after == later + 365 * DAY
    again = made(pki, now=later)
    assert (again.renewal_reason, again.cert_pem, again.key_pem) == ("", issued, key_pem(key))
    with pytest.raises(BlixardError, match="ask a voter"):
        authority.load(pki, cluster_id="c1", now=NOW).certify(requested, identity, now=later)

    assert ca.key is not None
    with pytest.raises(BlixardError, match="not that of the cluster's CA"):
        install_certificate(
            pki, key, issued, ca_key=key_pem(new_key()), identity=identity, now=later
        )
    assert not made(pki, now=later).has_ca_key
    assert install_certificate(
        pki, key, issued, ca_key=key_pem(ca.key), identity=identity, now=later
    ).has_ca_key
    assert made(pki, names=["renamed"], now=later).issue_reason == "the names changed"


def test_no_node_gets_a_certificate_of_another_name(pki: Path) -> None:
    made(pki)
    ca = authority.load(pki, cluster_id="c1", now=NOW)
    requested = read_request(new_request(new_key(), name="n2", names=NAMES))
    with pytest.raises(BlixardError, match="is for 'n2', and n1 asks") as caught:
        ca.certify(requested, NodeIdentity(cluster_id="c1", name="n1", number=7), now=NOW)
    assert caught.value.code is Code.PERMISSION_DENIED


def test_another_clusters_directory_is_refused(pki: Path) -> None:
    made(pki)
    with pytest.raises(BlixardError, match=r"belongs to blixard://c1, not cluster c2"):
        made(pki, cluster_id="c2")


@pytest.mark.parametrize("name", ["ca.key", "node.pem", "peer.key"])
def test_keys_that_others_may_read_are_refused(pki: Path, name: str) -> None:
    made(pki)
    (pki / name).chmod(0o640)
    with pytest.raises(BlixardError, match="has mode 0640: nobody but its owner"):
        made(pki)


@pytest.mark.parametrize(
    "bad",
    [
        "8.c1.blixard.internal",
        "",
        "a b",
        "*.example.org",
        "10.0.0.256",
        "10.0.0.0/8",
        "é.example",
        "-a",
    ],
)
def test_names_that_are_none_are_refused_before_anything_is_made(pki: Path, bad: str) -> None:
    with pytest.raises(BlixardError, match="names: ") as caught:
        made(pki, names=[bad])
    assert caught.value.code is Code.INVALID_ARGUMENT
    assert not pki.exists()


def test_an_unwritable_place_is_an_operating_error(tmp_path: Path) -> None:
    with pytest.raises(BlixardError) as caught:
        made(tmp_path / "missing" / "pki")
    assert caught.value.code is Code.UNAVAILABLE


@contextmanager
def no_file_longer_than(limit: int) -> Iterator[None]:
    """Writes beyond ``limit`` bytes fail with EFBIG, as they fail with ENOSPC on a full disk."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (limit, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def test_a_write_that_fails_leaves_nothing_new_and_nothing_lost(pki: Path) -> None:
    with no_file_longer_than(100), pytest.raises(BlixardError) as caught:
        made(pki)
    assert caught.value.code is Code.UNAVAILABLE
    assert isinstance(caught.value.__cause__, OSError)
    assert os.listdir(pki.parent) == []
    first = made(pki)
    with no_file_longer_than(100), pytest.raises(BlixardError):
        made(pki, names=["renamed"])
    assert sorted(os.listdir(pki)) == ["ca.key", "ca.pem", "node.pem", "peer.key"]
    assert made(pki).cert_pem == first.cert_pem


def killed_at(step: int, directory: Path, names: Sequence[str]) -> bool:
    """Run ``ensure`` in a child that dies before its file operation number ``step``.

    Interpreter audit events come before each open, mkdir, rename, remove and listing.

    :returns: whether the child died; False when it finished before that step.
    """
    child = os.fork()
    if child == 0:
        seen = 0

        def die(event: str, args: tuple[object, ...]) -> None:
            nonlocal seen
            ours = any(isinstance(arg, str) and str(directory.parent) in arg for arg in args)
            if ours or any(isinstance(arg, Path) for arg in args):
                seen += 1
                if seen == step:
                    os._exit(9)

        sys.addaudithook(die)
        made(directory, names=names)
        os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 9


def test_killed_at_any_step_of_the_first_start_it_starts_again(tmp_path: Path) -> None:
    step = 0
    died = True
    while died:
        step += 1
        directory = tmp_path / f"{step}" / "pki"
        directory.parent.mkdir()
        died = killed_at(step, directory, NAMES)
        ca_before = (directory / "ca.pem").read_bytes() if directory.exists() else None
        credentials = made(directory)
        assert ca_before in (None, credentials.ca_cert_pem)
        assert os.listdir(directory.parent) == ["pki"]
        assert sorted(os.listdir(directory)) == ["ca.key", "ca.pem", "node.pem", "peer.key"]
        server_ssl_context(credentials)
    assert step > 10


def test_killed_at_any_step_of_a_renewal_key_and_certificate_belong_together(
    tmp_path: Path,
) -> None:
    step = 0
    died = True
    outcomes = set()
    while died:
        step += 1
        directory = tmp_path / f"{step}" / "pki"
        directory.parent.mkdir()
        first = made(directory)
        died = killed_at(step, directory, ["renamed"])
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(first.node_file)
        outcomes.add(first.cert_pem in first.node_file.read_bytes())
        made(directory, names=["renamed"])
        assert sorted(os.listdir(directory)) == ["ca.key", "ca.pem", "node.pem", "peer.key"]
    assert outcomes == {True, False}


def test_a_certificate_is_issued_anew_when_somebody_asks(pki: Path) -> None:
    first = made(pki)
    identity = NodeIdentity(cluster_id="c1", name="n1", number=7)
    second = ensure(pki, identity=identity, names=NAMES, now=NOW, force_renewal=True)
    assert (second.issue_reason, second.cert_pem != first.cert_pem) == ("somebody asked", True)
    assert made(pki).cert_pem == second.cert_pem


def test_what_is_said_of_the_next_renewal_is_what_happens(pki: Path) -> None:
    def due(credentials: NodeCredentials) -> datetime | None:
        own, ca = map(
            x509.load_pem_x509_certificate, (credentials.cert_pem, credentials.ca_cert_pem)
        )
        return renewal_time(own, ca)

    at = due(made(pki))
    assert at is not None
    assert not made(pki, now=at).issue_reason
    assert made(pki, now=at + timedelta(seconds=1)).issue_reason
    last = made(pki, now=NOW + 3600 * DAY)
    assert due(last) is None, "the CA ends with it"
    assert not made(pki, now=NOW + 3649 * DAY).issue_reason


def test_a_learner_whose_certificate_ended_borrows_the_cas_key_for_one_start(pki: Path) -> None:
    made(pki)
    key = (pki / authority.KEY).read_bytes()
    (pki / authority.KEY).rename(pki / authority.NO_KEY_MARKER)
    later = NOW + 400 * DAY
    with pytest.raises(BlixardError, match="no other member takes this node's certificate"):
        made(pki, now=later)
    (pki / authority.KEY).write_bytes(key)
    (pki / authority.KEY).chmod(0o600)
    issued = made(pki, now=later)
    (pki / authority.KEY).unlink()
    kept = made(pki, now=later)
    assert (kept.cert_pem, kept.has_ca_key, kept.renewal_reason) == (issued.cert_pem, False, "")
