"""Copies and drills of Debian's cloud guest, on a bridge with dnsmasq's default settings."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from blixard.client import Client
from blixard.model.vm import WaitCondition
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.system.e2e.test_cloud_guest import SECONDS, USER_DATA, User
from tests.system.e2e.test_nat import namespaced_daemon

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(5400)]

MANUALS_COMMAND = "systemctl is-system-running --wait"
BINDING_SERVICE = """
cat >/etc/systemd/system/bound.service <<END
[Unit]
Wants=network-online.target
After=network-online.target
[Service]
Type=oneshot
ExecStart=python3 -c "import socket; socket.create_server(('203.0.113.7', 80))"
[Install]
WantedBy=multi-user.target
END
systemctl enable --now bound.service
"""


@pytest.fixture(scope="module")
def user() -> Iterator[User]:
    """A user who has created and backed up m1, which has its address from the LAN's dnsmasq."""
    image = ROOT / ".cache" / "guest" / "cloud-debian.qcow2"
    subprocess.run([ROOT / "scripts" / "cloud-image", image], check=True, stdin=subprocess.DEVNULL)
    with (
        scratch_directory() as store,
        namespaced_daemon({"backup.stores": f"nas={store}/nas"}) as node,
        Client(endpoint=node.endpoint) as client,
    ):
        client.init_vm_backup_store()
        inside, home = node.host.inside, node.root
        # The inherited /sys lists the interfaces of the host's network namespace.
        inside("mount", "--mkdir", "-t", "sysfs", "sysfs", "/run/sys")
        for path in ("/sys/class/net", "/sys/devices/virtual/net"):
            inside("mount", "--bind", f"/run{path}", path)
        inside("ip", "link", "add", "br0", "up", "type", "bridge")
        inside("ip", "address", "add", "192.0.2.1/24", "dev", "br0")
        inside("ip", "route", "add", "203.0.113.7", "dev", "br0")
        inside(
            *("dnsmasq", "--conf-file=/dev/null", "--port=0", "--interface=br0", "--pid-file"),
            *("--dhcp-range=192.0.2.100,192.0.2.200", f"--dhcp-leasefile={home}/leases"),
        )
        user = User(node, client)
        user.run("network", "create", "lan", "--bridge", "br0")
        user.run("image", "import", image, "--name", "debian", "--version", "13")
        (home / "own.yaml").write_text(USER_DATA)
        user.run(
            *("vm", "create", "m1", "--image", "debian:13", "--memory", "512M"),
            *("--nic", "network=lan", "--user-data", home / "own.yaml"),
        )
        wait_for_boot(user, "m1")
        client.backup_vm("m1")
        yield user


def wait_for_boot(user: User, name: str) -> None:
    conditions = [WaitCondition.CLOUD_INIT, WaitCondition.AGENT]
    user.client.wait_vm(name, conditions, timeout_seconds=SECONDS)


def drill(user: User, name: str) -> None:
    output = user.run(
        "vm", "backup", "drill", name, "--command", MANUALS_COMMAND, "--timeout", SECONDS
    )
    assert "passed" in output


def test_drill_passes_with_dhcp(user: User) -> None:
    drill(user, "m1")


def test_a_vm_its_clone_and_its_restored_copy_get_three_addresses(user: User) -> None:
    user.run("vm", "clone", "m1", "m2", "--start")
    user.run("vm", "backup", "restore", "m1", "--name", "m3", "--start")
    addresses, machine_ids = set(), set()
    for name in ("m1", "m2", "m3"):
        wait_for_boot(user, name)
        output = user.shell(name, "cat /etc/machine-id; ip -4 -br address show scope global")
        machine_id, _, _, address, *_ = output.split()
        addresses.add(address)
        machine_ids.add(machine_id)
    assert (len(machine_ids), len(addresses)) == (1, 3)
    assert "duplicate_address" not in {found.kind for found in user.client.problems().problems}
    for name in ("m2", "m3"):
        user.run("vm", "stop", name, "--force")


def test_drill_passes_with_a_service_that_binds_its_static_address(user: User) -> None:
    nic = "network=lan,address=203.0.113.7/32,address=2001:db8::7/64"
    spec = ("--nic", f"{nic},gateway=192.0.2.1,gateway=fe80::1", "--dns-server", "192.0.2.1")
    user.run("vm", "clone", "m1", "s1", *spec, "--start")
    wait_for_boot(user, "s1")
    routes = user.shell("s1", "ip -4 route; ip -6 route")
    assert "default via 192.0.2.1" in routes and "default via fe80::1" in routes
    connect = "import socket; socket.create_connection(('203.0.113.7', 22), 60)"
    user.node.host.inside("python3", "-c", connect)
    user.shell("s1", BINDING_SERVICE)
    user.client.backup_vm("s1")
    drill(user, "s1")
