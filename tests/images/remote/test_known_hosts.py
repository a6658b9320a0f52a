"""Parsing of known_hosts files, as OpenSSH's tools write them."""

from __future__ import annotations

import base64
import subprocess
from pathlib import Path

import pytest

from blixard.images.remote.known_hosts import fingerprint, format_host, known_keys

ONE, TWO = (base64.b64encode(word).decode() for word in (b"key one", b"key two"))
ED = "ssh-ed25519"


def accepted(text: str, host: str = "files.example", port: int = 22) -> set[bytes]:
    return {key for keys in known_keys(text, host, port).accepted.values() for key in keys}


@pytest.mark.parametrize(
    ("line", "host", "port", "found"),
    [
        (f"files.example {ED} {ONE} comment", "files.example", 22, True),
        (f"FILES.example {ED} {ONE}", "files.EXAMPLE", 22, True),
        (f"other.example,files.example {ED} {ONE}", "files.example", 22, True),
        (f"*.example {ED} {ONE}", "files.example", 22, True),
        (f"file?.example {ED} {ONE}", "files.example", 22, True),
        (f"*.example,!files.example {ED} {ONE}", "files.example", 22, False),
        (f"!files.example,*.example {ED} {ONE}", "files.example", 22, False),
        (f"files.example {ED} {ONE}", "files.example", 2222, False),
        (f"[files.example]:2222 {ED} {ONE}", "files.example", 2222, True),
        (f"[files.example]:2222 {ED} {ONE}", "files.example", 22, False),
        (f"files.exampl[e] {ED} {ONE}", "files.example", 22, False),
        (f"# files.example {ED} {ONE}", "files.example", 22, False),
        (f"@cert-authority files.example {ED} {ONE}", "files.example", 22, False),
        (f"@strange files.example {ED} {ONE}", "files.example", 22, False),
        (f"files.example {ED}", "files.example", 22, False),
        (f"files.example {ED} not*base64", "files.example", 22, False),
        (f"|1|x|y {ED} {ONE}", "files.example", 22, False),
        ("", "files.example", 22, False),
    ],
)
def test_line_matches_the_right_hosts_and_ports(
    line: str, host: str, port: int, found: bool
) -> None:
    assert accepted(line + "\n", host, port) == ({b"key one"} if found else set())


def test_host_can_have_several_keys_and_revoked_keys() -> None:
    text = f"h {ED} {ONE}\nh {ED} {TWO}\nh ssh-rsa {TWO}\n@revoked * {ED} {ONE}\n"
    known = known_keys(text, "h", 22)
    assert known.accepted == {
        ED: frozenset({b"key one", b"key two"}),
        "ssh-rsa": frozenset({b"key two"}),
    }
    assert known.revoked == {b"key one"}


def test_hashed_entries_and_fingerprints_match_ssh_keygen(tmp_path: Path) -> None:
    key = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    public = (tmp_path / "key.pub").read_text().split()
    listed = tmp_path / "known_hosts"
    listed.write_text(f"{format_host('files.example', 2222)} {public[0]} {public[1]}\n")
    subprocess.run(["ssh-keygen", "-q", "-H", "-f", listed], check=True, capture_output=True)
    text = listed.read_text()
    assert "files.example" not in text
    assert accepted(text, port=2222) == {base64.b64decode(public[1])}
    assert accepted(text, port=22) == set()
    output = subprocess.run(
        ["ssh-keygen", "-l", "-f", key], check=True, capture_output=True, text=True
    )
    assert fingerprint(base64.b64decode(public[1])) in output.stdout
