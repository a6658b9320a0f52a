"""Keys, a password and packages as user-data, judged by OpenSSL, OpenSSH and cloud-init."""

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
OWN = f"""\
#cloud-config
ssh_pwauth: true
ssh_authorized_keys: ["{public_key(3, "own")}"]
packages: [vim]
write_files: [{{path: /etc/motd, content: Grüße aus Köln}}]
"""
SCRIPT = "#!/bin/sh\necho Grüße\n"


def joined(own: str) -> str:
    return first_boot.user_data(own, [ANNA, BEN], HASH, ["nginx", "g++"])


def output(*command: str | Path, given: str = "") -> str:
    return subprocess.run(
        command, input=given.encode(), capture_output=True, check=True
    ).stdout.decode()


@pytest.mark.parametrize("password", ["x", "Grüße: $6 #", "p" * 63, "p" * 64, "q" * 200])
def test_the_hash_is_that_of_openssl(password: str) -> None:
    theirs = output(
        "openssl", "passwd", "-6", "-salt", "rounds=1000$a./Z", "-stdin", given=password
    )
    assert passwords.sha512_crypt(password.encode(), "a./Z", 1000) == theirs.strip()


def test_a_hash_is_the_same_for_one_vm_another_for_the_next_and_not_hashed_again() -> None:
    first = passwords.hashed("secret", "web1")
    setting = first.removeprefix("$6$").rpartition("$")[0]
    assert first == output("openssl", "passwd", "-6", "-salt", setting, "secret").strip()
    assert setting.startswith("rounds=100000$")
    assert setting not in passwords.hashed("secret", "web2")
    assert passwords.hashed(first, "web2") == first


def test_the_same_wishes_give_the_same_bytes_in_every_version() -> None:
    """Otherwise an upgrade would change each VM of each playbook."""
    text = first_boot.user_data(OWN, [ANNA], passwords.hashed("secret", "web1"), ["nginx"])
    assert hashlib.sha256(text.encode()).hexdigest()[:16] == "c973c36526c9b946"


@pytest.mark.parametrize(
    ("password", "said"),
    [
        ("", "empty"),
        ("hush\nhush", "line break"),
        ("hush" * 65, "at most 256 bytes"),
        ("hush\udcfc", "no text"),
        ("$y$j9T$hush$" + "a" * 43, "openssl passwd -6"),
        ("$6$hush$cut", "cut"),
    ],
)
def test_a_password_that_could_not_be_typed_is_refused_unquoted(password: str, said: str) -> None:
    with pytest.raises(passwords.PasswordError, match=said) as caught:
        passwords.hashed(password, "web1")
    assert "hush" not in str(caught.value)


@pytest.mark.parametrize("kind", [("ed25519",), ("ecdsa", "-b", "384"), ("rsa", "-b", "1024")])
def test_keys_as_openssh_and_putty_save_them(tmp_path: Path, kind: tuple[str, ...]) -> None:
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
    with pytest.raises(public_keys.PublicKeyError, match=f"line {block.count(chr(10)) + 1} is no"):
        public_keys.read(block + "the end")
    with pytest.raises(public_keys.PublicKeyError, match=r"private key.*\.pub"):
        public_keys.read(private.read_text())


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("# none\n", "no key in it"),
        (f"{ANNA}\n{ANNA[:60]}\n{ANNA[60:]}", "line 2: the key is cut"),
        (ANNA.replace("ssh-ed25519", "ssh-rsa"), "line 1: the key is cut or damaged"),
        (ANNA.split()[1], "line 1 is no public key"),
        (f"node1 {ANNA}", "line 1 is no public key"),  # of known_hosts
        (f"\u201c{ANNA}\u201d", "line 1 is no public key"),
        ("PuTTY-User-Key-File-3: ssh-ed25519\n", "private key"),
    ],
)
def test_what_would_lock_its_owner_out_is_refused(text: str, said: str) -> None:
    assert public_keys.is_key(text)
    with pytest.raises(public_keys.PublicKeyError, match=said):
        public_keys.read(text)


@given(st.text())
def test_no_text_breaks_out_of_the_yaml(text: str) -> None:
    assert yaml.safe_load(first_boot.user_data("", [text], "", [])) == {
        "ssh_authorized_keys": [text]
    }


def test_packages_are_names() -> None:
    assert first_boot.package_names(["a, b", "g++ c=1:2.0~b"]) == ["a", "b", "g++", "c=1:2.0~b"]
    for wrong in ("--force", "a;b", "\u201cnginx\u201d"):
        with pytest.raises(first_boot.FirstBootError, match="not a package's name"):
            first_boot.package_names([wrong])


@pytest.mark.parametrize("own", ['{"ignition": {"version": "3.4.0"}}', "packages: [vim]\n"])
def test_user_data_that_is_not_for_cloud_init_is_not_joined(own: str) -> None:
    with pytest.raises(first_boot.FirstBootError, match="begin it with #cloud-config"):
        joined(own)


@pytest.mark.parametrize(
    ("own", "said"),
    [
        (OWN, ""),
        (SCRIPT, ""),
        (f"{OWN}users: [default, {{name: ben}}]\n", ""),
        (f"{OWN}users:\n\t- name: ben\n", "line 7: a tab in its indent"),
        (f"{OWN}users: [{{name: ben}}]\n", "line 6: keys and password of the options are for"),
        (f"{OWN}password: other\n", "line 6: this sets passwords"),
        (f"{OWN}chpasswd: {{users: [{{name: root, type: RANDOM}}]}}\n", "line 6: this sets pass"),
    ],
)
def test_the_users_own_part_is_judged_by_its_own_lines(own: str, said: str) -> None:
    assert [one[: len(said)] or one for one in problems(joined(own))] == ([said] if said else [])


@pytest.fixture(scope="module")
def cloud_init(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return real_cloud_init.unpack(tmp_path_factory.mktemp("cloud-init"))


OF_OPTIONS = {
    "ssh_authorized_keys": [ANNA, BEN],
    "password": HASH,
    "chpasswd": {"expire": False},
    "packages": ["nginx", "g++"],
}
OF_BOTH = {
    **yaml.safe_load(OWN),
    **OF_OPTIONS,
    "ssh_authorized_keys": [public_key(3, "own"), ANNA, BEN],
    "packages": ["vim", "nginx", "g++"],
}


@pytest.mark.long
@pytest.mark.parametrize(
    ("own", "config", "scripts"),
    [
        pytest.param("", OF_OPTIONS, [], id="alone"),
        pytest.param(OWN, OF_BOTH, [], id="cloud-config"),
        pytest.param(OWN.replace("\n", "\r\n"), OF_BOTH, [], id="CR LF"),
        pytest.param(SCRIPT, OF_OPTIONS, [SCRIPT], id="script"),
        pytest.param(
            f"{OWN}chpasswd: {{expire: true}}\n",
            {**OF_BOTH, "chpasswd": {"expire": True}},
            [],
            id="single value",
        ),
        pytest.param(
            first_boot.user_data(SCRIPT, [], "", ["vim"]),
            {**OF_OPTIONS, "packages": ["vim", "nginx", "g++"]},
            [SCRIPT],
            id="MIME",
        ),
    ],
)
def test_cloud_init_merges_it_and_its_schema_accepts_it(
    cloud_init: Path, tmp_path: Path, own: str, config: object, scripts: list[str]
) -> None:
    read = real_cloud_init.read(cloud_init, joined(own), tmp_path)
    assert read == {"config": config, "scripts": scripts}


@pytest.mark.long
def test_that_judge_refuses_what_is_wrong(cloud_init: Path, tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="SchemaValidationError"):
        real_cloud_init.read(cloud_init, joined("#cloud-config\nruncmd: 5\n"), tmp_path)
