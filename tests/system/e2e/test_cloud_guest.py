"""Debian with its own cloud-init: made in one line and logged into, and cloned while it runs."""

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
from tests.system.e2e.test_console import Person
from tests.system.e2e.test_nat import Inside, daemon_inside

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]

SECONDS = 1200
PASSWORD = "grüne 'Äpfel' $1: #"
VARIABLE = "/sys/firmware/efi/efivars/Kept-7f3b1c52-0a4e-4d1b-9c55-2f1e6b8a9d30"

# It counts on the root disk and then on the volume, and never syncs.
COUNTING = f"""
printf '\\7\\0\\0\\0kept' >{VARIABLE}
mkfs.ext4 -q -L data /dev/disk/by-id/ata-*_data && mkdir /data && mount -L data /data
echo 'LABEL=data /data ext4 defaults 0 0' >>/etc/fstab
systemd-run -qu counting bash -c \\
    'while let ++n; do echo $n >>/count; echo $n >>/data/count; sleep .2; done'
until test -s /data/count; do sleep 1; done
"""


class User:
    """Types commands on a host."""

    def __init__(self, node: Inside, client: Client) -> None:
        self.node, self.client = node, client

    def run(self, *words: object, typed: str = "") -> str:
        ended = subprocess.run(
            (sys.executable, "-m", "blixard.cli", *map(str, words)),
            env=os.environ | {"BLIXARD_ENDPOINT": self.node.endpoint},
            input=typed,
            capture_output=True,
            encoding="utf-8",
            check=False,
        )
        print("$ blixard", *words, f"\n{ended.stdout}{ended.stderr}")
        assert ended.returncode == 0 and "warning" not in ended.stderr
        return ended.stdout

    def shell(self, name: str, lines: str) -> str:
        return self.run("vm", "exec", name, "--timeout", SECONDS, "--", "sh", "-ec", lines).strip()

    def booted(self, name: str) -> None:
        """Wait for the end of cloud-init, which has found no fault."""
        ready = [WaitCondition.CONSOLE, WaitCondition.AGENT]
        self.client.wait_vm(name, ready, console_text=" finished at ", timeout_seconds=SECONDS)
        said = self.shell(
            name, "cloud-init status --wait; grep WARNING /var/log/cloud-init.log ||:"
        )
        assert said.lstrip(".\n") == "status: done"

    def ssh(self, key: Path, line: str) -> subprocess.CompletedProcess[str]:
        options = ("BatchMode=yes", "IdentitiesOnly=yes", "StrictHostKeyChecking=accept-new")
        words = ["ssh", "-F", "none", "-i", str(key), "-p", "2222"]
        words += [f"-o{one}" for one in (*options, f"UserKnownHostsFile={key.parent}/known")]
        command = self.node.host.entering(*words, "debian@127.0.0.1", line)
        return subprocess.run(command, capture_output=True, text=True, check=False)


def new_key(file: Path, kind: str) -> Path:
    subprocess.run(["ssh-keygen", "-q", "-t", kind, "-N", "", "-f", file], check=True)
    return file


@pytest.fixture(scope="module")
def user() -> Iterator[User]:
    """Has made desk1, with the hardware of a Windows guest, at a libvirtd of its own."""
    image = ROOT / ".cache" / "guest" / "cloud-debian.qcow2"
    subprocess.run([ROOT / "scripts" / "cloud-image", image], check=True, stdin=subprocess.DEVNULL)
    with daemon_inside() as node, Client(endpoint=node.endpoint) as client:
        made, home = User(node, client), node.root
        made.run("image", "import", image, "--name", "debian", "--version", "12")
        first, second = new_key(home / "first", "ed25519"), new_key(home / "second", "ecdsa")
        (home / "own.yaml").write_text("#cloud-config\npackages: [tree]\n")
        made.run(
            *("vm", "create", "desk1", "--image", "debian:12", "--memory", "512M"),
            *("--ssh-key", f"{first}.pub", "--ssh-key", second.with_suffix(".pub").read_text()),
            *("--password", "-", "--packages", "hello", "--user-data", home / "own.yaml"),
            *("--nic", "network=nat,forward=2222:22", "--volume", "data,size=32M"),
            *("--firmware", "uefi", "--disk-bus", "sata", "--nic-model", "e1000e"),
            typed=f"{PASSWORD}\n",
        )
        made.booted("desk1")
        yield made


def test_each_key_opens_it_and_no_other(user: User) -> None:
    home = user.node.root
    for key in ("first", "second"):
        assert user.ssh(home / key, "hostname").stdout == "desk1\n"
    assert "Permission denied" in user.ssh(new_key(home / "other", "ed25519"), "true").stderr


def test_it_has_the_packages_of_the_option_and_of_the_file(user: User) -> None:
    said = user.shell("desk1", "hello; tree -d /srv")
    assert "Hello, world!" in said and "archive" in said


def test_the_password_opens_its_console(user: User) -> None:
    with closing(Person(user.node.endpoint, name="desk1")) as person:
        person.until(b"Ctrl-] to detach")
        for typed, answer in (("", "login: "), ("debian", "Password: "), (PASSWORD, ":~$ ")):
            person.type(f"{typed}\r".encode())
            person.until(answer.encode())
        person.leave()


def test_it_is_cloned_while_it_writes_and_the_clone_boots(user: User) -> None:
    assert set(user.shell("desk1", "lsblk -dnro TRAN").split()) == {"sata"}
    user.shell("desk1", COUNTING)
    last, host_key = "tail -qn 1 /count /data/count", "cat /etc/ssh/ssh_host_ed25519_key.pub"
    before, its_key = int(user.shell("desk1", last).split()[1]), user.shell("desk1", host_key)

    user.run("vm", "clone", "desk1", "desk2")
    user.client.wait_vm("desk2", [WaitCondition.DEFINED], timeout_seconds=SECONDS)
    after = int(user.shell("desk1", f"sleep 1; {last}").split()[1])
    user.shell("desk1", "systemctl stop counting")
    user.run("vm", "start", "desk2")
    user.booted("desk2")
    on_root, on_volume = map(int, user.shell("desk2", last).split())
    assert before <= on_volume < after, "what it had not written out is there, and it ran on"
    assert on_root - on_volume in {0, 1}, "both disks are of one moment"
    assert user.shell("desk2", f"hostname; tail -c 4 {VARIABLE}").split() == ["desk2", "kept"]
    assert user.shell("desk2", host_key) != its_key
    address = user.client.vm("desk2").spec.nics[0].address
    assert f" {address}/" in user.shell("desk2", "ip -4 -o address show scope global")
