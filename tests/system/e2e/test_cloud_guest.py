"""Debian with real cloud-init: created with one command, logged into, and cloned while running."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import WaitCondition
from tests.support.programs.daemon import ROOT
from tests.system.e2e.test_console import Terminal
from tests.system.e2e.test_nat import NamespacedDaemon, namespaced_daemon

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]

SECONDS = 1200
PASSWORD = "grüne 'Äpfel' $1: #"
VARIABLE = "/sys/firmware/efi/efivars/Kept-7f3b1c52-0a4e-4d1b-9c55-2f1e6b8a9d30"
USER_DATA = """#cloud-config
packages: [tree, qemu-guest-agent]
runcmd: [systemctl start qemu-guest-agent]
"""

# The guest writes a counter to the root disk and then to the volume, and never syncs.
COUNTING = f"""
printf '\\7\\0\\0\\0kept' >{VARIABLE}
mkfs.ext4 -q -L data /dev/disk/by-id/ata-*_data && mkdir /data && mount -L data /data
echo 'LABEL=data /data ext4 defaults 0 0' >>/etc/fstab
systemd-run -qu counting bash -c \\
    'while let ++n; do echo $n >>/count; echo $n >>/data/count; sleep .2; done'
until test -s /data/count; do sleep 1; done
"""


class User:
    """Runs CLI commands on a host."""

    def __init__(self, node: NamespacedDaemon, client: Client) -> None:
        self.node, self.client = node, client

    def run(self, *args: object, stdin: str = "") -> str:
        result = subprocess.run(
            (sys.executable, "-m", "blixard.cli", *map(str, args)),
            env=os.environ | {"BLIXARD_ENDPOINT": self.node.endpoint},
            input=stdin,
            capture_output=True,
            encoding="utf-8",
            check=False,
        )
        print("$ blixard", *args, f"\n{result.stdout}{result.stderr}")
        assert result.returncode == 0 and "warning" not in result.stderr
        return result.stdout

    def shell(self, name: str, lines: str) -> str:
        return self.run("vm", "exec", name, "--timeout", SECONDS, "--", "sh", "-ec", lines).strip()

    def wait_for_boot(self, name: str) -> None:
        """Wait until cloud-init has finished without warnings."""
        ready = [WaitCondition.CONSOLE, WaitCondition.AGENT]
        self.client.wait_vm(name, ready, console_text=" finished at ", timeout_seconds=SECONDS)
        output = self.shell(
            name, "cloud-init status --wait; grep WARNING /var/log/cloud-init.log ||:"
        )
        assert output.lstrip(".\n") == "status: done"

    def ssh(self, key: Path, line: str) -> subprocess.CompletedProcess[str]:
        options = ("BatchMode=yes", "IdentitiesOnly=yes", "StrictHostKeyChecking=accept-new")
        args = ["ssh", "-F", "none", "-i", str(key), "-p", "2222"]
        args += [f"-o{option}" for option in (*options, f"UserKnownHostsFile={key.parent}/known")]
        command = self.node.host.entering(*args, "debian@127.0.0.1", line)
        return subprocess.run(command, capture_output=True, text=True, check=False)


def new_key(file: Path, kind: str) -> Path:
    subprocess.run(["ssh-keygen", "-q", "-t", kind, "-N", "", "-f", file], check=True)
    return file


@pytest.fixture(scope="module")
def user() -> Iterator[User]:
    """A user who has created desk1, with UEFI and SATA disks, on a private libvirtd."""
    image = ROOT / ".cache" / "guest" / "cloud-debian.qcow2"
    subprocess.run([ROOT / "scripts" / "cloud-image", image], check=True, stdin=subprocess.DEVNULL)
    with namespaced_daemon() as node, Client(endpoint=node.endpoint) as client:
        user, home = User(node, client), node.root
        user.run("image", "import", image, "--name", "debian", "--version", "13")
        first, second = new_key(home / "first", "ed25519"), new_key(home / "second", "ecdsa")
        (home / "own.yaml").write_text(USER_DATA)
        user.run(
            *("vm", "create", "desk1", "--image", "debian:13", "--memory", "512M"),
            *("--ssh-key", f"{first}.pub", "--ssh-key", second.with_suffix(".pub").read_text()),
            *("--password", "-", "--packages", "hello", "--user-data", home / "own.yaml"),
            *("--nic", "network=nat,forward=2222:22", "--volume", "data,size=32M"),
            *("--firmware", "uefi", "--disk-bus", "sata"),
            stdin=f"{PASSWORD}\n",
        )
        user.wait_for_boot("desk1")
        yield user


def test_only_the_given_ssh_keys_are_accepted(user: User) -> None:
    home = user.node.root
    for key in ("first", "second"):
        assert user.ssh(home / key, "hostname").stdout == "desk1\n"
    assert "Permission denied" in user.ssh(new_key(home / "other", "ed25519"), "true").stderr


def test_packages_from_the_option_and_the_user_data_are_installed(user: User) -> None:
    output = user.shell("desk1", "hello; tree -d /srv")
    assert "Hello, world!" in output and "archive" in output


def test_password_logs_in_on_the_console(user: User) -> None:
    with closing(Terminal(user.node.endpoint, name="desk1")) as terminal:
        terminal.until(b"Ctrl-] to detach")
        for stdin, answer in (("", "login: "), ("debian", "Password: "), (PASSWORD, ":~$ ")):
            terminal.type(f"{stdin}\r".encode())
            terminal.until(answer.encode())
        terminal.detach()


def test_clone_of_a_writing_guest_is_consistent_and_boots(user: User) -> None:
    assert set(user.shell("desk1", "lsblk -dnro TRAN").split()) == {"sata"}
    user.shell("desk1", COUNTING)
    last, host_key = "tail -qn 1 /count /data/count", "cat /etc/ssh/ssh_host_ed25519_key.pub"
    before, source_key = int(user.shell("desk1", last).split()[1]), user.shell("desk1", host_key)

    user.run("vm", "clone", "desk1", "desk2")
    user.client.wait_vm("desk2", [WaitCondition.DEFINED], timeout_seconds=SECONDS)
    after = int(user.shell("desk1", f"sleep 1; {last}").split()[1])
    user.shell("desk1", "systemctl stop counting")
    user.run("vm", "start", "desk2")
    user.wait_for_boot("desk2")
    on_root, on_volume = map(int, user.shell("desk2", last).split())
    assert before <= on_volume < after, "the clone has unsynced writes, and the source kept running"
    assert on_root - on_volume in {0, 1}, "both disks are from the same instant"
    assert user.shell("desk2", f"hostname; tail -c 4 {VARIABLE}").split() == ["desk2", "kept"]
    assert user.shell("desk2", host_key) != source_key
    address = user.client.vm("desk2").spec.nics[0].address
    assert f" {address}/" in user.shell("desk2", "ip -4 -o address show scope global")
