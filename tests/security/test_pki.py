"""The CA and node certificates: profiles, TLS handshakes, renewal and crash safety."""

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


def start_node(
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


def test_first_start_creates_private_files_and_the_second_keeps_them(pki: Path) -> None:
    first = start_node(pki)
    second = start_node(pki, now=NOW + DAY)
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


def test_certificates_have_the_expected_profile(pki: Path) -> None:
    credentials = start_node(pki)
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
    """Run a handshake over a socket pair, and return the negotiated TLS version."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.settimeout(10)
        theirs.settimeout(10)

        def serve() -> None:
            try:
                with server.wrap_socket(theirs, server_side=True) as connection:
                    connection.sendall(b"hello")
            except OSError:
                theirs.close()  # the client rejected the handshake and reports the error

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
    credentials = start_node(pki, now=datetime.now(UTC))
    version = handshake(server_ssl_context(credentials), strict_client(credentials), name)
    assert version == "TLSv1.3"


def test_clients_refuse_other_names_and_other_clusters(pki: Path, tmp_path: Path) -> None:
    credentials = start_node(pki, now=datetime.now(UTC))
    other = start_node(tmp_path / "other", now=datetime.now(UTC))
    server = server_ssl_context(credentials)
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        handshake(server, strict_client(credentials), "n2.example.org")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(server, strict_client(other), "localhost")


def test_tls_1_2_is_refused(pki: Path) -> None:
    credentials = start_node(pki, now=datetime.now(UTC))
    client = strict_client(credentials)
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError):
        handshake(server_ssl_context(credentials), client, "localhost")


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"names": (*NAMES, "10.0.0.1")}, "the host names or addresses changed"),
        ({"names": NAMES[:-1]}, "the host names or addresses changed"),
        ({"node_name": "n2"}, "the host names or addresses changed"),
        ({"names": tuple(reversed(NAMES))}, ""),
        ({"names": ("LOCALHOST.", *NAMES)}, ""),
        ({"now": NOW + 243 * DAY}, ""),
        ({"now": NOW + 244 * DAY}, "less than a third of the certificate's lifetime is left"),
        ({"now": NOW + 700 * DAY}, "the current certificate has expired"),
    ],
)
def test_certificate_is_reissued_when_its_names_change_or_it_nears_expiry(
    pki: Path, changes: dict[str, Any], reason: str
) -> None:
    first = start_node(pki)
    second = start_node(pki, **changes)
    assert second.issue_reason == reason
    assert (second.cert_pem != first.cert_pem) == bool(reason)
    assert (second.key_pem != first.key_pem) == bool(reason)
    assert second.ca_fingerprint == first.ca_fingerprint


def test_certificate_never_outlives_the_ca_and_is_not_reissued_needlessly(pki: Path) -> None:
    start_node(pki)
    late = start_node(pki, now=NOW + 3600 * DAY)
    assert late.not_after == NOW + 3650 * DAY
    assert start_node(pki, now=NOW + 3649 * DAY).cert_pem == late.cert_pem
    with pytest.raises(BlixardError, match="correct the clock"):
        start_node(pki, now=NOW + 3650 * DAY)
    with pytest.raises(BlixardError, match="correct the clock"):
        start_node(pki, now=NOW - DAY)


def test_damaged_or_foreign_node_certificate_is_replaced(pki: Path, tmp_path: Path) -> None:
    other = start_node(tmp_path / "other")
    first = start_node(pki)
    node = pki / "node.pem"
    intact = node.read_bytes()
    for damage in (b"", intact[:200], other.key_pem + first.cert_pem):
        node.write_bytes(damage)
        assert start_node(pki).issue_reason == "there is no readable certificate"
    node.write_bytes(intact[:-40])
    assert start_node(pki).issue_reason == "the CA certificate is missing from the certificate file"
    node.write_bytes(other.node_file.read_bytes())
    assert start_node(pki).issue_reason == "the current certificate was not issued by this CA"
    node.unlink()
    assert start_node(pki).issue_reason
    assert start_node(pki).ca_fingerprint == first.ca_fingerprint


def test_a_broken_ca_is_an_error_and_never_replaced(pki: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    start_node(other)
    start_node(pki)
    for name in ("ca.pem", "ca.key"):
        path = pki / name
        intact = path.read_bytes()
        for damage in (None, b"", intact[:100], (other / name).read_bytes()):
            path.unlink(missing_ok=True)
            if damage is not None:
                path.touch(0o600)
                path.write_bytes(damage)
            with pytest.raises(BlixardError, match="restore the directory from a backup") as caught:
                start_node(pki)
            assert caught.value.code is Code.FAILED_PRECONDITION
            assert "PRIVATE" not in str(caught.value)
        path.write_bytes(intact)
    assert not start_node(pki).issue_reason


def test_the_certificate_of_version_0_2_0_is_replaced(pki: Path) -> None:
    """That certificate has no node number, and its file lacks the CA certificate."""
    start_node(pki)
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
    again = start_node(pki)
    assert again.issue_reason == "the host names or addresses changed"
    assert again.ca_fingerprint == ca.sha256


def remove_ca_key(pki: Path) -> None:
    """Make the directory look like that of a node that is not a voter."""
    (pki / "ca.key").unlink()
    (pki / "ca.key.with-voters").touch()


def test_node_without_the_ca_key_keeps_its_certificate_and_reports_when_renewal_is_due(
    pki: Path,
) -> None:
    first = start_node(pki)
    remove_ca_key(pki)
    assert (start_node(pki).renewal_reason, start_node(pki).cert_pem) == ("", first.cert_pem)
    for changes, reason in (
        ({"names": NAMES[:-1]}, "the host names or addresses changed"),
        ({"now": NOW + 300 * DAY}, "less than a third of the certificate's lifetime is left"),
    ):
        later = start_node(pki, **changes)  # type: ignore[arg-type]
        assert (later.renewal_reason, later.issue_reason, later.cert_pem) == (
            reason,
            "",
            first.cert_pem,
        )
    with pytest.raises(BlixardError, match=r"has expired.*--renew-certificate"):
        start_node(pki, now=NOW + 365 * DAY)


def test_node_without_the_ca_key_installs_a_certificate_from_a_voter(
    pki: Path, tmp_path: Path
) -> None:
    start_node(pki)
    ca = authority.load(pki, cluster_id="c1", now=NOW)
    remove_ca_key(pki)
    later, identity = NOW + 300 * DAY, NodeIdentity(cluster_id="c1", name="n1", number=7)
    key = new_key()
    peer_key = ensure_peer_key(pki)
    requested = read_request(new_request(key, name="n1", names=NAMES, peer_key=peer_key))
    issued = certificate_pem(ca.certify(requested, identity, now=later))
    with pytest.raises(BlixardError, match="does not match the request"):
        install_certificate(pki, new_key(), issued, ca_key=b"", identity=identity, now=later)
    installed = install_certificate(pki, key, issued, ca_key=b"", identity=identity, now=later)
    assert installed.not_after == later + 365 * DAY
    again = start_node(pki, now=later)
    assert (again.renewal_reason, again.cert_pem, again.key_pem) == ("", issued, key_pem(key))
    with pytest.raises(BlixardError, match="send the request to a voter"):
        authority.load(pki, cluster_id="c1", now=NOW).certify(requested, identity, now=later)

    assert ca.key is not None
    with pytest.raises(BlixardError, match="does not belong to the cluster's CA"):
        install_certificate(
            pki, key, issued, ca_key=key_pem(new_key()), identity=identity, now=later
        )
    assert not start_node(pki, now=later).has_ca_key
    assert install_certificate(
        pki, key, issued, ca_key=key_pem(ca.key), identity=identity, now=later
    ).has_ca_key
    assert (
        start_node(pki, names=["renamed"], now=later).issue_reason
        == "the host names or addresses changed"
    )


def test_no_node_gets_a_certificate_of_another_name(pki: Path) -> None:
    start_node(pki)
    ca = authority.load(pki, cluster_id="c1", now=NOW)
    requested = read_request(new_request(new_key(), name="n2", names=NAMES))
    with pytest.raises(BlixardError, match="is for 'n2', but was sent by n1") as caught:
        ca.certify(requested, NodeIdentity(cluster_id="c1", name="n1", number=7), now=NOW)
    assert caught.value.code is Code.PERMISSION_DENIED


def test_another_clusters_directory_is_refused(pki: Path) -> None:
    start_node(pki)
    with pytest.raises(BlixardError, match=r"belongs to blixard://c1, not to cluster c2"):
        start_node(pki, cluster_id="c2")


@pytest.mark.parametrize("name", ["ca.key", "node.pem", "peer.key"])
def test_keys_that_others_may_read_are_refused(pki: Path, name: str) -> None:
    start_node(pki)
    (pki / name).chmod(0o640)
    with pytest.raises(BlixardError, match="has mode 0640, but must be readable only by its owner"):
        start_node(pki)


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
def test_invalid_names_are_rejected_before_any_file_is_created(pki: Path, bad: str) -> None:
    with pytest.raises(BlixardError, match="names: ") as caught:
        start_node(pki, names=[bad])
    assert caught.value.code is Code.INVALID_ARGUMENT
    assert not pki.exists()


def test_unwritable_directory_is_unavailable(tmp_path: Path) -> None:
    with pytest.raises(BlixardError) as caught:
        start_node(tmp_path / "missing" / "pki")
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


def test_failed_write_leaves_the_directory_unchanged(pki: Path) -> None:
    with no_file_longer_than(100), pytest.raises(BlixardError) as caught:
        start_node(pki)
    assert caught.value.code is Code.UNAVAILABLE
    assert isinstance(caught.value.__cause__, OSError)
    assert os.listdir(pki.parent) == []
    first = start_node(pki)
    with no_file_longer_than(100), pytest.raises(BlixardError):
        start_node(pki, names=["renamed"])
    assert sorted(os.listdir(pki)) == ["ca.key", "ca.pem", "node.pem", "peer.key"]
    assert start_node(pki).cert_pem == first.cert_pem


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
        start_node(directory, names=names)
        os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 9


def test_first_start_recovers_from_a_crash_at_any_step(tmp_path: Path) -> None:
    step = 0
    died = True
    while died:
        step += 1
        directory = tmp_path / f"{step}" / "pki"
        directory.parent.mkdir()
        died = killed_at(step, directory, NAMES)
        ca_before = (directory / "ca.pem").read_bytes() if directory.exists() else None
        credentials = start_node(directory)
        assert ca_before in (None, credentials.ca_cert_pem)
        assert os.listdir(directory.parent) == ["pki"]
        assert sorted(os.listdir(directory)) == ["ca.key", "ca.pem", "node.pem", "peer.key"]
        server_ssl_context(credentials)
    assert step > 10


def test_key_and_certificate_match_after_a_crash_at_any_step_of_a_renewal(
    tmp_path: Path,
) -> None:
    step = 0
    died = True
    outcomes = set()
    while died:
        step += 1
        directory = tmp_path / f"{step}" / "pki"
        directory.parent.mkdir()
        first = start_node(directory)
        died = killed_at(step, directory, ["renamed"])
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(first.node_file)
        outcomes.add(first.cert_pem in first.node_file.read_bytes())
        start_node(directory, names=["renamed"])
        assert sorted(os.listdir(directory)) == ["ca.key", "ca.pem", "node.pem", "peer.key"]
    assert outcomes == {True, False}


def test_renewal_can_be_forced(pki: Path) -> None:
    first = start_node(pki)
    identity = NodeIdentity(cluster_id="c1", name="n1", number=7)
    second = ensure(pki, identity=identity, names=NAMES, now=NOW, force_renewal=True)
    assert (second.issue_reason, second.cert_pem != first.cert_pem) == (
        "renewal was requested",
        True,
    )
    assert start_node(pki).cert_pem == second.cert_pem


def test_certificate_is_renewed_at_the_reported_renewal_time(pki: Path) -> None:
    def due(credentials: NodeCredentials) -> datetime | None:
        own, ca = map(
            x509.load_pem_x509_certificate, (credentials.cert_pem, credentials.ca_cert_pem)
        )
        return renewal_time(own, ca)

    at = due(start_node(pki))
    assert at is not None
    assert not start_node(pki, now=at).issue_reason
    assert start_node(pki, now=at + timedelta(seconds=1)).issue_reason
    last = start_node(pki, now=NOW + 3600 * DAY)
    assert due(last) is None, "the CA expires at the same time"
    assert not start_node(pki, now=NOW + 3649 * DAY).issue_reason


def test_learner_with_an_expired_certificate_can_borrow_the_ca_key_for_one_start(pki: Path) -> None:
    start_node(pki)
    key = (pki / authority.KEY).read_bytes()
    (pki / authority.KEY).rename(pki / authority.NO_KEY_MARKER)
    later = NOW + 400 * DAY
    with pytest.raises(BlixardError, match="other nodes do not accept this node's certificate"):
        start_node(pki, now=later)
    (pki / authority.KEY).write_bytes(key)
    (pki / authority.KEY).chmod(0o600)
    issued = start_node(pki, now=later)
    (pki / authority.KEY).unlink()
    kept = start_node(pki, now=later)
    assert (kept.cert_pem, kept.has_ca_key, kept.renewal_reason) == (issued.cert_pem, False, "")
