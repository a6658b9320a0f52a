"""The certificate that the HTTPS listener presents, and whom it asks for a client certificate."""

from __future__ import annotations

import json
import ssl
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from http.client import HTTPSConnection
from pathlib import Path
from socket import create_connection

import pytest
from cryptography.hazmat.primitives import serialization

from blixard.config.settings import Tls
from blixard.daemon.https_contexts import HttpsContexts
from blixard.model.errors import BlixardError
from blixard.security import operator_certificate, pki
from blixard.security.node_identity import NodeIdentity
from blixard.transport.client_hello import is_from_browser
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess, scratch_directory
from tests.support.security.certificates import Certificates, certificates

PUBLIC = certificates("Public CA", ("*.example.com",))
RENEWED = certificates("Another public CA", ("*.example.com",))
ENCRYPTED_KEY = serialization.load_pem_private_key(PUBLIC.key, None).private_bytes(
    serialization.Encoding.PEM,
    serialization.PrivateFormat.PKCS8,
    serialization.BestAvailableEncryption(b"passphrase"),
)


def client_hello(first_suite: int, *extensions: int) -> bytes:
    """Return the first packet of a ClientHello whose key share continues in a second packet."""
    listed = b"".join(kind.to_bytes(2) + b"\x00\x02.." for kind in extensions)
    start = b"\x16\x03\x01\x07\x00\x01\x00\x06\xfc\x03\x03" + bytes(32) + b"\x20" + bytes(32)
    suites = b"\x00\x04" + first_suite.to_bytes(2) + b"\x13\x02"
    return start + suites + b"\x01\x00\x06\x00" + listed + b"\x00\x33\x05\x00" + bytes(900)


CHROMIUM, FIREFOX = client_hello(0x5A5A, 0, 16), client_hello(0x1301, 0, 16, 34)


def python_client_hello() -> bytes:
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        PUBLIC.client_context().wrap_bio(ssl.MemoryBIO(), outgoing, False, "n1").do_handshake()
    return outgoing.read()


def test_browsers_are_recognized() -> None:
    assert is_from_browser(CHROMIUM)
    assert is_from_browser(FIREFOX)
    program = python_client_hello()
    assert not any(is_from_browser(program[:end]) for end in range(len(program) + 1))
    assert not is_from_browser(b"GET / HTTP/1.1\r\n" * 10)


def install(directory: Path, files: Certificates) -> Tls:
    (directory / "cert.pem").write_bytes(files.server)
    (directory / "key.pem").write_bytes(files.key)
    return Tls(certificate_file=str(directory / "cert.pem"), key_file=str(directory / "key.pem"))


@pytest.fixture
def node(tmp_path: Path) -> pki.NodeCredentials:
    identity = NodeIdentity(cluster_id="0" * 32, name="n1", number=1)
    names = ("n1", "n1.example.com")
    return pki.ensure(tmp_path / "pki", identity=identity, names=names, now=datetime.now(UTC))


def handshake(
    contexts: HttpsContexts, hello: bytes, name: str, ca: bytes, node: pki.NodeCredentials
) -> bool:
    """Connect with a client that trusts only `ca`. Return whether its certificate was requested."""
    client_context = ssl.create_default_context(cadata=ca.decode())
    client_context.load_cert_chain(node.node_file)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server, server_hostname=name)
    server = contexts.select(hello).wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server) * 2:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return server.getpeercert() is not None


@pytest.mark.parametrize(
    ("is_browser", "name", "is_public"),
    [
        (True, "ui.example.com", True),
        (True, "N1.example.com", True),
        (True, "n1", False),
        (False, "ui.example.com", True),
        (False, "n1.example.com", False),  # this client may trust only the cluster's CA
        (False, "n1", False),
    ],
)
async def test_certificate_is_selected_by_name_and_only_programs_are_asked_for_theirs(
    tmp_path: Path, node: pki.NodeCredentials, is_browser: bool, name: str, is_public: bool
) -> None:
    contexts = HttpsContexts(install(tmp_path, PUBLIC), node)
    await contexts.reload()
    hello = CHROMIUM if is_browser else python_client_hello()
    ca = PUBLIC.ca if is_public else node.ca_cert_pem
    assert handshake(contexts, hello, name, ca, node) is not is_browser


def test_setting_asks_browsers_too(node: pki.NodeCredentials) -> None:
    contexts = HttpsContexts(Tls(ask_browsers_for_certificate=True), node)
    assert handshake(contexts, FIREFOX, "n1", node.ca_cert_pem, node)


@pytest.mark.parametrize(
    ("chain", "key", "message"),
    [
        (PUBLIC.server, RENEWED.key, "key.pem is not the key of the first certificate"),
        (PUBLIC.ca + PUBLIC.server, PUBLIC.key, "certificate must come first"),
        (PUBLIC.key, PUBLIC.key, "cert.pem contains no PEM certificate"),
        (PUBLIC.server, PUBLIC.server, "key.pem contains no usable PEM private key"),
        (PUBLIC.server, ENCRYPTED_KEY, "key.pem is encrypted"),
        (certificates("IP", ()).server, certificates("IP", ()).key, "has no DNS name"),
    ],
    ids=["other key", "order", "no certificate", "no key", "passphrase", "no name"],
)
def test_wrong_file_is_named(tmp_path: Path, chain: bytes, key: bytes, message: str) -> None:
    files = install(tmp_path, Certificates(ca=b"", server=chain, key=key))
    with pytest.raises(BlixardError, match=message):
        operator_certificate.load(files.certificate_file, files.key_file)


@pytest.fixture
def daemon() -> Iterator[DaemonProcess]:
    prelude = "import blixard.daemon.https_contexts as module\nmodule.RELOAD_SECONDS = 0.05"
    with scratch_directory() as root:
        files = {"tls.certificate_file": f"{root}/cert.pem", "tls.key_file": f"{root}/key.pem"}
        daemon = DaemonProcess(root, settings=files, prelude=AFTER_IMPORTS + prelude)
        daemon.start()
        yield daemon
        daemon.close()


def status_of_options(daemon: DaemonProcess, name: str, context: ssl.SSLContext) -> int:
    connection = HTTPSConnection(name)
    address = ("127.0.0.1", int(daemon.ready["https"].rpartition(":")[2]))
    with context.wrap_socket(create_connection(address), server_hostname=name) as connection.sock:
        connection.request("GET", "/session/options")
        with connection.getresponse() as response:
            return response.status


def test_daemon_starts_without_the_files_and_follows_each_renewal(daemon: DaemonProcess) -> None:
    loaded, failed = (
        "loaded the certificate for browsers",
        "cannot use the certificate for browsers",
    )
    assert "cert.pem cannot be read: No such file" in daemon.wait_event(failed)["error"]
    install(daemon.root, PUBLIC)
    assert daemon.wait_event(loaded)["names"] == "*.example.com"
    assert status_of_options(daemon, "ui.example.com", PUBLIC.client_context()) == 200

    daemon.log_path.write_text(json.dumps(daemon.ready) + "\n")  # forget the events so far
    (daemon.root / "cert.pem").write_bytes(RENEWED.server)
    daemon.wait_event(failed)
    assert status_of_options(daemon, "ui.example.com", PUBLIC.client_context()) == 200
    (daemon.root / "key.pem").write_bytes(RENEWED.key)
    daemon.wait_event(loaded)
    assert status_of_options(daemon, "ui.example.com", RENEWED.client_context()) == 200
    cluster_ca = ssl.create_default_context(cafile=daemon.ca_file)
    assert status_of_options(daemon, "localhost", cluster_ca) == 200
