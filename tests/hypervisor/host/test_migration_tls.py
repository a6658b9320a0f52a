"""The directory from which QEMU loads its certificates for a migration."""

from __future__ import annotations

import stat
from pathlib import Path

import pytest

from tests.support.migration.native_tls import set_up_directory


@pytest.mark.parametrize(
    ("old", "new", "missing"),
    [
        ("migrate_tls_x509_cert_dir", "#migrate_tls_x509_cert_dir", "migrate_tls_x509_cert_dir"),
        ('pki"', 'pki/other"', "migrate_tls_x509_cert_dir"),
        ("verify = 1", "verify = 0", "migrate_tls_x509_verify"),
        ("verify = 1", "verify = 1\nmigrate_tls_x509_verify=0", "migrate_tls_x509_verify"),
    ],
)
def test_wrong_libvirt_setting_is_named(tmp_path: Path, old: str, new: str, missing: str) -> None:
    directory = set_up_directory(tmp_path)
    assert directory.setup_problem() == ""
    directory.qemu_conf.write_text(directory.qemu_conf.read_text().replace(old, new))
    assert f"does not set {missing} = " in directory.setup_problem()


def test_missing_directory_is_named(tmp_path: Path) -> None:
    directory = set_up_directory(tmp_path)
    directory.path.rmdir()
    assert directory.setup_problem() == f"{directory.path} does not exist"


def test_new_files_replace_those_of_the_other_role_and_are_private(tmp_path: Path) -> None:
    directory = set_up_directory(tmp_path)
    directory.write("server", ca=b"old", certificate=b"old", key=b"old")
    directory.write("client", ca=b"ca", certificate=b"certificate", key=b"key")
    assert {path.name: path.read_bytes() for path in directory.path.iterdir()} == {
        "ca-cert.pem": b"ca",
        "client-cert.pem": b"certificate",
        "client-key.pem": b"key",
    }
    assert stat.S_IMODE((directory.path / "client-key.pem").stat().st_mode) == 0o640
    directory.clear()
    assert not list(directory.path.iterdir())
