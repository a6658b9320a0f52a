"""Importing an image over SFTP with the CLI and a real daemon."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.programs.command import run_command
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.ssh.sshd import find_sshd, sshd


@pytest.mark.skipif(find_sshd() is None, reason="sshd is not installed")
@pytest.mark.slow
def test_cli_imports_an_image_over_sftp(tmp_path: Path) -> None:
    content = os.urandom(3 << 20)
    source = tmp_path / "disk.raw"
    source.write_bytes(content)
    (tmp_path / "sshd").mkdir()
    with scratch_directory() as root, sshd(tmp_path / "sshd") as server:
        known = root / "known_hosts"
        known.write_text("")
        daemon = DaemonProcess(
            root,
            settings={
                "images.allow_addresses": "127.0.0.1/32",
                "images.sftp_known_hosts_file": str(known),
                "images.sftp_key_file": str(server.key_file),
            },
        )
        daemon.start()
        try:
            address = f"{server.user}@127.0.0.1:{server.port}{source}"

            def run(url: str) -> subprocess.CompletedProcess[str]:
                arguments = ("image", "import", url, "--name", "far", "--version", "1")
                return run_command("--endpoint", daemon.endpoint, *arguments)

            refused = run(f"sftp://{address}")
            assert refused.returncode != 0
            assert "is not in images.sftp_known_hosts_file" in refused.stderr
            assert "SHA256:" in refused.stderr
            with_password = run("sftp://" + address.replace("@", ":s3cret@"))
            assert with_password.returncode != 0 and "password" in with_password.stderr
            assert "s3cret" not in with_password.stdout + with_password.stderr
            known.write_text(server.known_hosts_line())
            result = run(f"sftp://{address}")
            assert result.returncode == 0, result.stderr
            assert "far:1 is imported" in result.stdout
            stored = [p for p in (root / "data" / "images" / "sha256").rglob("*") if p.is_file()]
            assert [path.read_bytes() == content for path in stored] == [True]
            assert "s3cret" not in daemon.log
        finally:
            assert daemon.stop() == 0
