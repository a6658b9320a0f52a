"""The README's sections Install and Use run as written, in one shell, on fresh hosts."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.daemon import ROOT
from tests.support.lab import TIMEOUT_S, Lab

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

# A block of YAML is a file to save, under the name that ends the sentence before it.
BLOCK = re.compile(r"(?:`(\S+)`:\n\n)?^```(\w+)\n(.*?)^```", re.MULTILINE | re.DOTALL)
# The test has no access to the Internet, so the download gives the project's own small guest.
CURL = """\
#!/bin/sh
while [ "$1" != -o ]; do shift; done
cp {image} "$2"
"""
# ssh does not look for its files in $HOME, and names are resolved by /etc/hosts. The mounts exist
# only in the namespace of the test's shell.
ENTER = """\
mount --bind "$HOME/etc-hosts" /etc/hosts
mount --bind "$HOME/etc-ssh-config" /etc/ssh/ssh_config
exec bash -euxo pipefail "$HOME/readme.sh"
"""


def readme_script() -> str:
    """All code blocks of the two sections as one shell script."""
    text = (ROOT / "README.md").read_text()
    sections = text[text.index("## Install\n") : text.index("## Where to look\n")]
    assert not re.search(r"^    ", BLOCK.sub("", sections), re.MULTILINE), "an indented block"
    return "".join(
        code if language == "sh" else f"cat >{name} <<'END'\n{code}END\n"
        for name, language, code in BLOCK.findall(sections)
    )


@pytest.fixture
def lab() -> Iterator[Lab]:
    made = Lab("pytest-readme")
    made("down")
    try:
        made("up", "--bare", "--with-libvirt")
        yield made
    finally:
        made("down")


@pytest.fixture
def home(lab: Lab) -> Iterator[Path]:
    """The home directory of a user who has what the README lists as needed."""
    # A short path, because Ansible keeps the sockets of ssh here.
    with tempfile.TemporaryDirectory(prefix="blx") as directory:
        path = Path(directory)
        hosts = json.loads((lab.directory / "inventory.json").read_text())["_meta"]["hostvars"]
        lines = [f"{host['lab_address']} {name}\n" for name, host in hosts.items()]
        (path / "etc-hosts").write_text("".join(lines) + Path("/etc/hosts").read_text())

        ssh = path / ".ssh"
        ssh.mkdir()
        for suffix in ("", ".pub"):
            shutil.copy(lab.directory / f"key{suffix}", ssh / f"id_ed25519{suffix}")
        host_key = (lab.directory / "host_key.pub").read_text()
        (ssh / "known_hosts").write_text(f"{','.join(hosts)} {host_key}")
        (path / "etc-ssh-config").write_text(
            f"IdentityFile {ssh}/id_ed25519\nUserKnownHostsFile {ssh}/known_hosts\n"
        )

        # Lab hosts reach no package index, so they get Blixard's dependencies from an archive.
        host_vars = path / "blixard-site/host_vars"
        host_vars.mkdir(parents=True)
        for name, host in hosts.items():
            (host_vars / f"{name}.json").write_text(json.dumps(host))

        image = ROOT / ".cache/guest/tiny-debian.qcow2"
        subprocess.run([ROOT / "scripts/guest-image", image], check=True)
        (path / "bin").mkdir()
        (path / "bin/curl").write_text(CURL.format(image=image))
        (path / "bin/curl").chmod(0o755)
        yield path


def test_install_and_use(lab: Lab, home: Path) -> None:
    (home / "readme.sh").write_text(readme_script())
    # pip needs this machine's settings for its package index.
    index = re.compile(r"PIP_.*|SSL_CERT_.*|(https?|no)_proxy", re.IGNORECASE)
    environment = {
        **{name: value for name, value in os.environ.items() if index.fullmatch(name)},
        "XDG_CONFIG_HOME": str(Path.home() / ".config"),
        "HOME": str(home),
        "PATH": f"{home}/bin:/usr/bin:/bin",
        "LC_ALL": "C.UTF-8",
    }
    status = ["git", "status", "--porcelain"]
    before = subprocess.check_output(status, cwd=ROOT)
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", ENTER],
        cwd=ROOT,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    print(done.stdout)
    assert done.returncode == 0, done.stdout[-4000:]
    assert re.findall(r"^localhost +: ok=2 +changed=(\d)", done.stdout, re.MULTILINE) == ["2", "0"]
    vms = json.loads(lab.on("node1", "blixard vm list --output json"))
    states = {vm["spec"]["name"]: vm["status"]["state"] for vm in vms}
    assert states == {"web1": "stopped", "web2": "running"}
    assert subprocess.check_output(status, cwd=ROOT) == before, "the checkout stays clean"
