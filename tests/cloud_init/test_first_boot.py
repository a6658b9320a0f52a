"""User-data for keys, a password and packages, checked against OpenSSL, OpenSSH and cloud-init."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from blixard.cloud_init import first_boot, passwords, public_keys
from blixard.cloud_init.user_data import problems
from tests.support.ssh.public_keys import public_key
from tests.support.vm import real_cloud_init

ANNA, BEN = public_key(1), public_key(2, 'Ben "B" \\ #1: \U0001f680')
HASH = passwords.sha512_crypt(b"secret", "salt", 1000)
CUSTOM = f"""\
#cloud-config
ssh_pwauth: true
ssh_authorized_keys: ["{public_key(3, "own")}"]
packages: [vim]
write_files: [{{path: /etc/motd, content: Grüße aus Köln}}]
"""
SCRIPT = "#!/bin/sh\necho Grüße\n"


def merged(custom: str) -> str:
    return first_boot.user_data(custom, [ANNA, BEN], HASH, ["nginx", "g++"])


def output(*command: str | Path, given: str = "") -> str:
    return subprocess.run(
        command, input=given.encode(), capture_output=True, check=True
    ).stdout.decode()


@pytest.mark.parametrize("password", ["x", "Grüße: $6 #", "p" * 63, "p" * 64, "q" * 200])
def test_password_hash_matches_openssl(password: str) -> None:
    reference = output(
        "openssl", "passwd", "-6", "-salt", "rounds=1000$a./Z", "-stdin", given=password
    )
    assert passwords.sha512_crypt(password.encode(), "a./Z", 1000) == reference.strip()


def test_hash_is_salted_per_vm_and_an_existing_hash_is_kept() -> None:
    first = passwords.hashed("secret", "web1")
    setting = first.removeprefix("$6$").rpartition("$")[0]
    assert first == output("openssl", "passwd", "-6", "-salt", setting, "secret").strip()
    assert setting.startswith("rounds=100000$")
    assert setting not in passwords.hashed("secret", "web2")
    assert passwords.hashed(first, "web2") == first


def test_same_options_give_the_same_bytes_in_every_version() -> None:
    """Otherwise every playbook would report every VM as changed after an upgrade."""
    text = first_boot.user_data(CUSTOM, [ANNA], passwords.hashed("secret", "web1"), ["nginx"])
    assert hashlib.sha256(text.encode()).hexdigest()[:16] == "c973c36526c9b946"


@pytest.mark.parametrize(
    ("password", "expected"),
    [
        ("", "empty"),
        ("hush\nhush", "line break"),
        ("hush" * 65, "at most 256 bytes"),
        ("hush\udcfc", "invalid in this terminal's encoding"),
        ("$y$j9T$hush$" + "a" * 43, "openssl passwd -6"),
        ("$6$hush$cut", "truncated"),
    ],
)
def test_unusable_password_is_rejected_without_echoing_it(password: str, expected: str) -> None:
    with pytest.raises(passwords.PasswordError, match=expected) as caught:
        passwords.hashed(password, "web1")
    assert "hush" not in str(caught.value)


@pytest.mark.parametrize("kind", [("ed25519",), ("ecdsa", "-b", "384"), ("rsa", "-b", "1024")])
def test_keys_in_openssh_and_putty_formats_are_read(tmp_path: Path, kind: tuple[str, ...]) -> None:
    private = tmp_path / "id"
    output("ssh-keygen", "-q", "-N", "", "-C", "anna", "-f", private, "-t", *kind)
    line = private.with_suffix(".pub").read_text().strip()
    assert public_keys.read(f"# ours\r\n\r\n  {line}  \r\n\ufeff{ANNA}") == [line, ANNA]
    limited = f'from="10.0.0.1,10.0.0.2",command="echo \\"a b\\"",no-pty {line}'
    assert public_keys.read(limited) == [limited]
    block = output("ssh-keygen", "-e", "-f", private).replace("\n", "\r\n")
    (converted,) = public_keys.read(block)
    assert public_keys.read(block.replace("\n", " \t\n")) == [converted]
    assert converted.split()[:2] == line.split()[:2]
    with pytest.raises(
        public_keys.PublicKeyError, match=f"line {block.count(chr(10)) + 1} is not a public key"
    ):
        public_keys.read(block + "the end")
    with pytest.raises(public_keys.PublicKeyError, match=r"private key.*\.pub"):
        public_keys.read(private.read_text())


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("# none\n", "no public key found"),
        (f"{ANNA}\n{ANNA[:60]}\n{ANNA[60:]}", "line 2: the key is truncated"),
        (ANNA.replace("ssh-ed25519", "ssh-rsa"), "line 1: the key is truncated or damaged"),
        (ANNA.split()[1], "line 1 is not a public key"),
        (f"node1 {ANNA}", "line 1 is not a public key"),  # a known_hosts line
        (f"\u201c{ANNA}\u201d", "line 1 is not a public key"),
        ("PuTTY-User-Key-File-3: ssh-ed25519\n", "private key"),
    ],
)
def test_unusable_key_is_rejected(text: str, expected: str) -> None:
    assert public_keys.is_key(text)
    with pytest.raises(public_keys.PublicKeyError, match=expected):
        public_keys.read(text)


@given(st.text())
def test_no_text_breaks_out_of_the_yaml(text: str) -> None:
    assert yaml.safe_load(first_boot.user_data("", [text], "", [])) == {
        "ssh_authorized_keys": [text]
    }


def test_package_names_are_split_and_validated() -> None:
    assert first_boot.package_names(["a, b", "g++ c=1:2.0~b"]) == ["a", "b", "g++", "c=1:2.0~b"]
    for wrong in ("--force", "a;b", "\u201cnginx\u201d"):
        with pytest.raises(first_boot.FirstBootError, match="not a valid package name"):
            first_boot.package_names([wrong])


@pytest.mark.parametrize("custom", ['{"ignition": {"version": "3.4.0"}}', "packages: [vim]\n"])
def test_options_cannot_be_merged_into_user_data_that_cloud_init_ignores(custom: str) -> None:
    with pytest.raises(first_boot.FirstBootError, match="begin the user-data with #cloud-config"):
        merged(custom)


@pytest.mark.parametrize(
    ("custom", "expected"),
    [
        (CUSTOM, ""),
        (SCRIPT, ""),
        (f"{CUSTOM}users: [default, {{name: ben}}]\n", ""),
        (f"{CUSTOM}users:\n\t- name: ben\n", "line 7: a tab in the indentation"),
        (f"{CUSTOM}users: [{{name: ben}}]\n", "line 6: the key and password options apply to"),
        (f"{CUSTOM}password: other\n", "line 6: this sets passwords"),
        (
            f"{CUSTOM}chpasswd: {{users: [{{name: root, type: RANDOM}}]}}\n",
            "line 6: this sets pass",
        ),
    ],
)
def test_problems_in_merged_user_data_use_the_original_line_numbers(
    custom: str, expected: str
) -> None:
    assert [problem[: len(expected)] or problem for problem in problems(merged(custom))] == (
        [expected] if expected else []
    )


@pytest.fixture(scope="module")
def cloud_init(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return real_cloud_init.unpack(tmp_path_factory.mktemp("cloud-init"))


FROM_OPTIONS = {
    "ssh_authorized_keys": [ANNA, BEN],
    "password": HASH,
    "chpasswd": {"expire": False},
    "packages": ["nginx", "g++"],
}
FROM_BOTH = {
    **yaml.safe_load(CUSTOM),
    **FROM_OPTIONS,
    "ssh_authorized_keys": [public_key(3, "own"), ANNA, BEN],
    "packages": ["vim", "nginx", "g++"],
}


@pytest.mark.long
@pytest.mark.parametrize(
    ("custom", "config", "scripts"),
    [
        pytest.param("", FROM_OPTIONS, [], id="options only"),
        pytest.param(CUSTOM, FROM_BOTH, [], id="cloud-config"),
        pytest.param(CUSTOM.replace("\n", "\r\n"), FROM_BOTH, [], id="CR LF"),
        pytest.param(SCRIPT, FROM_OPTIONS, [SCRIPT], id="script"),
        pytest.param(
            f"{CUSTOM}chpasswd: {{expire: true}}\n",
            {**FROM_BOTH, "chpasswd": {"expire": True}},
            [],
            id="single value",
        ),
        pytest.param(
            first_boot.user_data(SCRIPT, [], "", ["vim"]),
            {**FROM_OPTIONS, "packages": ["vim", "nginx", "g++"]},
            [SCRIPT],
            id="MIME",
        ),
    ],
)
def test_cloud_init_merges_it_and_its_schema_accepts_it(
    cloud_init: Path, tmp_path: Path, custom: str, config: object, scripts: list[str]
) -> None:
    read = real_cloud_init.read(cloud_init, merged(custom), tmp_path)
    assert read == {"config": config, "scripts": scripts}


@pytest.mark.long
def test_real_cloud_init_rejects_invalid_user_data(cloud_init: Path, tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="SchemaValidationError"):
        real_cloud_init.read(cloud_init, merged("#cloud-config\nruncmd: 5\n"), tmp_path)
