"""Every command of the tutorial runs as written, in one shell, on fresh hosts."""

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

from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(5400)]

# A block of YAML is a file to save, under the name that ends the sentence before it.
BLOCK = re.compile(r"(?:`(\S+)`:\n\n)?^```(\w+)\n(.*?)^```", re.MULTILINE | re.DOTALL)
BOOT_ID = "/proc/sys/kernel/random/boot_id"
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
exec bash -euxo pipefail "$HOME/tutorial.sh"
"""


def tutorial_script() -> str:
    """Return all code blocks of the tutorial as one shell script."""
    text = (ROOT / "docs/getting-started/tutorial.md").read_text()
    assert not re.search(r"^    |```", BLOCK.sub("", text), re.MULTILINE), "a block is not run"
    return "".join(
        code if language == "sh" else f"cat >{name} <<'END'\n{code}END\n"
        for name, language, code in BLOCK.findall(text)
    )


@pytest.fixture
def lab() -> Iterator[Lab]:
    lab = Lab("pytest-tutorial")
    lab("down")
    try:
        lab("up", "--bare", "--with-libvirt")
        lab.mirror_guest_packages("node1")
        yield lab
    finally:
        lab("down")


@pytest.fixture
def home(lab: Lab) -> Iterator[Path]:
    """The home directory of a user who has the tutorial's prerequisites."""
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


def boot_ids(lab: Lab) -> set[str]:
    return {lab.run_on(host, f"cat {BOOT_ID}") for host in ("node1", "node2", "node3")}


def test_every_command_runs(lab: Lab, home: Path) -> None:
    first_boots = boot_ids(lab)
    (home / "tutorial.sh").write_text(tutorial_script())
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
    result = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", ENTER],
        cwd=ROOT,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=2 * TIMEOUT_S,
        check=False,
    )
    print(result.stdout)
    assert result.returncode == 0, result.stdout[-4000:]
    assert re.findall(r"^localhost +: ok=2 +changed=(\d)", result.stdout, re.MULTILINE) == [
        "2",
        "0",
    ]

    guest_boots = re.findall(r"^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$", result.stdout, re.M)
    assert len(guest_boots) == 3
    assert len(set(guest_boots)) == 1, "the guest kept running"
    assert not first_boots & boot_ids(lab), "every host rebooted"

    listed = json.loads(lab.run_on("node1", "blixard vm list --output json"))
    vms = {vm["spec"]["name"]: vm for vm in listed}
    states = {name: vm["status"]["state"] for name, vm in vms.items()}
    assert states == {"web1": "running", "web1-restored": "stopped", "acme1": "running"}
    assert vms["web1"]["spec"]["protect"]["copies"] == 1
    assert "nightly" in lab.run_on("node1", "blixard vm backup schedule list")

    assert "quota" in result.stdout.partition("blixard vm create acme2")[2].partition("+ echo")[0]
    team_list = result.stdout.rpartition("blixard vm list")[2].partition("blixard quota list")[0]
    assert "acme1" in team_list
    assert "web1" not in team_list
    assert subprocess.check_output(status, cwd=ROOT) == before, "the checkout stays clean"
