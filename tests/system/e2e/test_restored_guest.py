"""Debian's cloud guest, with real cloud-init, is deleted and restored from its backup."""

from __future__ import annotations

import subprocess

import pytest

from blixard.client import Client
from blixard.model.vm import WaitCondition
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.system.e2e.test_cloud_guest import SECONDS, User, new_key
from tests.system.e2e.test_nat import namespaced_daemon

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]

ADDRESS = "192.0.2.21"
USER_DATA = "#cloud-config\nruncmd: [echo ran >>/var/lib/first-boots]\n"


def count_first_boots(user: User, host_key_checking: str) -> int:
    """Log in at the static address once cloud-init has finished, and count the runs of runcmd."""
    user.client.wait_vm("db", [WaitCondition.CLOUD_INIT], timeout_seconds=SECONDS)
    home = user.node.root
    options = (
        *("BatchMode=yes", "IdentitiesOnly=yes", f"UserKnownHostsFile={home}/known"),
        f"StrictHostKeyChecking={host_key_checking}",
    )
    ssh = ("ssh", "-F", "none", "-i", str(home / "key"), *(f"-o{option}" for option in options))
    line = "cloud-init status --wait >/dev/null; sync; cat /var/lib/first-boots"
    command = user.node.host.entering(*ssh, f"debian@{ADDRESS}", line)
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.count(
        "ran"
    )


def test_a_deleted_guest_returns_with_its_address_and_host_keys_and_without_a_first_boot() -> None:
    image = ROOT / ".cache" / "guest" / "cloud-debian.qcow2"
    subprocess.run([ROOT / "scripts" / "cloud-image", image], check=True, stdin=subprocess.DEVNULL)
    with (
        scratch_directory() as store,
        namespaced_daemon({"backup.stores": f"nas={store}/nas"}) as node,
        Client(endpoint=node.endpoint) as client,
    ):
        client.init_vm_backup_store()
        inside, home, user = node.host.inside, node.root, User(node, client)
        # The inherited /sys lists the interfaces of the host's network namespace.
        inside("mount", "--mkdir", "-t", "sysfs", "sysfs", "/run/sys")
        for path in ("/sys/class/net", "/sys/devices/virtual/net"):
            inside("mount", "--bind", f"/run{path}", path)
        inside("ip", "link", "add", "br0", "up", "type", "bridge")
        inside("ip", "address", "add", "192.0.2.1/24", "dev", "br0")
        user.run("network", "create", "lan", "--bridge", "br0")
        user.run("image", "import", image, "--name", "debian", "--version", "13")
        (home / "own.yaml").write_text(USER_DATA)
        user.run(
            *("vm", "create", "db", "--image", "debian:13", "--memory", "512M"),
            *("--nic", f"network=lan,address={ADDRESS}/24", "--dns-server", "192.0.2.1"),
            *("--user-data", home / "own.yaml"),
            *("--ssh-key", f"{new_key(home / 'key', 'ed25519')}.pub"),
        )
        assert count_first_boots(user, "accept-new") == 1
        client.backup_vm("db")

        user.run("vm", "delete", "db", "--force", "--yes")
        user.run("vm", "backup", "restore", "db", "--start")

        assert count_first_boots(user, "yes") == 1
