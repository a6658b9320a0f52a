"""The HTTPS listener's certificates, as seen by a Chromium that verifies them."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import pkcs12
from playwright.sync_api import Error

from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.security.certificates import certificates
from tests.support.web.browser import chromium

pytestmark = [pytest.mark.slow, pytest.mark.programs]

NAME = "ui.localhost"
PUBLIC = certificates("Public CA", (NAME,))


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The home of a user who trusts the public CA, and has an unrelated client certificate."""
    database, personal = tmp_path / ".pki/nssdb", certificates("Employer's CA")
    database.mkdir(parents=True)
    bundle = pkcs12.serialize_key_and_certificates(
        b"employee",
        serialization.load_pem_private_key(personal.key, None),
        x509.load_pem_x509_certificate(personal.server),
        None,
        serialization.BestAvailableEncryption(b"password"),
    )
    (tmp_path / "personal.p12").write_bytes(bundle)
    (tmp_path / "ca.pem").write_bytes(PUBLIC.ca)
    for command in (
        ("certutil", "-N", "--empty-password"),
        ("certutil", "-A", "-n", "public", "-t", "C,,", "-i", tmp_path / "ca.pem"),
        ("pk12util", "-i", tmp_path / "personal.p12", "-W", "password"),
    ):
        subprocess.run([*command, "-d", f"sql:{database}"], check=True)
    monkeypatch.setenv("HOME", str(tmp_path))


@pytest.mark.parametrize("asks", [False, pytest.param(True, marks=pytest.mark.long)])
def test_browser_trusts_the_operators_certificate_and_is_not_asked_for_its_own(
    tmp_path: Path, asks: bool
) -> None:
    (tmp_path / "site.pem").write_bytes(PUBLIC.server + PUBLIC.key)
    settings = dict.fromkeys(("tls.certificate_file", "tls.key_file"), str(tmp_path / "site.pem"))
    settings["tls.ask_browsers_for_certificate"] = str(asks)
    with scratch_directory() as root, chromium([NAME]) as browser:
        daemon = DaemonProcess(root, settings=settings)
        try:
            daemon.start()
            page = browser.new_page()
            with pytest.raises(Error, match="ERR_CERT_AUTHORITY_INVALID"):
                browser.new_page().goto(f"{daemon.https_endpoint}/ui/logo.svg")
            url = f"{daemon.https_endpoint.replace('127.0.0.1', NAME)}/ui/logo.svg"
            if asks:  # Chromium waits for the user to choose a certificate
                with pytest.raises(Error, match="Timeout"):
                    page.goto(url, timeout=20_000)
            else:
                response = page.goto(url, timeout=120_000)
                assert response is not None
                assert response.ok
        finally:
            daemon.close()
