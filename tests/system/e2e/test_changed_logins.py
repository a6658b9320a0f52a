"""Changes of a running Debian guest with real cloud-init, sshd and guest agent."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator

import pytest

from blixard.client import Client
from blixard.cloud_init.passwords import hashed
from tests.support.programs.daemon import ROOT
from tests.system.e2e.test_cloud_guest import SECONDS, USER_DATA, User, new_key
from tests.system.e2e.test_everyday_playbooks import run_on_host
from tests.system.e2e.test_nat import namespaced_daemon

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def user() -> Iterator[User]:
    """A user whose task has created web1 with the key `old`."""
    image = ROOT / ".cache" / "guest" / "cloud-debian.qcow2"
    subprocess.run([ROOT / "scripts" / "cloud-image", image], check=True, stdin=subprocess.DEVNULL)
    with namespaced_daemon() as node, Client(endpoint=node.endpoint) as client:
        user = User(node, client)
        user.run("image", "import", image, "--name", "debian", "--version", "13")
        for name in ("old", "new", "own"):
            new_key(node.root / name, "ed25519")
        run_task(user, "old", "first")
        user.wait_for_boot("web1")
        yield user


def run_task(user: User, key: str, password: str) -> str:
    options = {
        "name": "web1",
        "image": "debian:13",
        "memory": "512M",
        "nics": [{"network": "nat", "forwards": [{"host_port": 2222, "guest_port": 22}]}],
        "ssh_keys": [f"{user.node.root / key}.pub"],
        "password": password,
        "user_data": USER_DATA,
        "state": "started",
        "wait_timeout": SECONDS,
    }
    play = {"hosts": "all", "gather_facts": False, "tasks": [{"blixard.core.blixard_vm": options}]}
    (user.node.root / "site.yml").write_text(json.dumps([play]))
    return run_on_host(user, user.node.root, "ansible-playbook -i localhost, -c local site.yml")


def test_a_task_replaces_its_key_and_spares_the_key_of_the_guests_user(user: User) -> None:
    old, new, own = (user.node.root / name for name in ("old", "new", "own"))
    own_key = own.with_suffix(".pub").read_text().strip()
    assert user.ssh(old, f"echo '{own_key}' >>.ssh/authorized_keys").returncode == 0
    assert "Permission denied" in user.ssh(new, "true").stderr
    boot = user.ssh(own, "cat /proc/sys/kernel/random/boot_id").stdout

    output = run_task(user, "new", "second")

    assert "changed=1" in output and "web1 has already booted" not in output
    assert "Permission denied" in user.ssh(old, "true").stderr
    for key in (new, own):
        assert user.ssh(key, "cat /proc/sys/kernel/random/boot_id").stdout == boot != ""
    assert user.shell("web1", "getent shadow debian").split(":")[1] == hashed("second", "web1")
    assert "changed=0" in run_task(user, "new", "second")


def test_memory_shrinks_and_grows_back_without_an_explicit_maximum(user: User) -> None:
    def total_mib() -> int:
        return int(user.shell("web1", "grep MemTotal /proc/meminfo").split()[1]) // 1024

    before = total_mib()
    assert "restart it" not in user.run("vm", "update", "web1", "--memory", "448M")
    user.run("vm", "wait", "web1", "--for", "applied", "--timeout", SECONDS)
    assert total_mib() == before - 64
    assert "restart it" in user.run("vm", "update", "web1", "--memory", "640M")
    assert "restart it" not in user.run("vm", "update", "web1", "--memory", "512M")
    assert not user.client.vm("web1").status.reboot_required
