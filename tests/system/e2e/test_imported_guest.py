"""Debian, provisioned by cloud-init in Proxmox's layout, is the same machine after an import."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.hypervisor.contract.backend import Seed
from blixard.hypervisor.host.seed import build_seed
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.support.ssh.sshd import find_sshd, make_key
from tests.support.vm.import_source import NAME, source_host
from tests.support.waiting import wait_until
from tests.system.e2e.test_cloud_guest import User
from tests.system.e2e.test_nat import namespaced_daemon

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]

SECONDS = 1200
ADDRESS, SECOND_ADDRESS = "192.0.2.50", "198.51.100.50"
MACS = ("bc:24:11:00:00:01", "bc:24:11:00:00:02")
CONFIG = f"""\
boot: order=scsi0
ide2: local:104/vm-104-cloudinit.qcow2,media=cdrom
ipconfig0: ip={ADDRESS}/24,gw=192.0.2.1
memory: 512
name: db.example.com
net0: virtio={MACS[0].upper()},bridge=vmbr0
net1: virtio={MACS[1].upper()},bridge=vmbr0
ostype: l26
scsi0: local:104/root.qcow2,size=3G
scsihw: virtio-scsi-pci
serial0: socket
vga: serial0
"""
NETWORK_CONFIG = f"""\
version: 1
config:
  - type: physical
    name: eth0
    mac_address: '{MACS[0]}'
    subnets: [{{type: static, address: {ADDRESS}, netmask: 255.255.255.0, gateway: 192.0.2.1}}]
"""
IDENTITY = "hostname; grep ^debian: /etc/shadow; ls /sys/class/net"
# The second interface is configured by its name, as an installer does it.
USER_DATA = f"""\
#cloud-config
hostname: db
fqdn: db.example.com
manage_etc_hosts: true
password: hunter2
chpasswd: {{expire: false}}
write_files:
  - path: /etc/systemd/network/20-installer.network
    content: "[Match]\\nName=ens19\\n[Network]\\nAddress={SECOND_ADDRESS}/24\\n"
runcmd:
  - "(cat /etc/ssh/ssh_host_ed25519_key.pub; {IDENTITY}) | cat >/dev/ttyS1"
power_state: {{mode: poweroff}}
"""


def provision(directory: Path) -> None:
    """Boot the guest once on i440FX, with the slots that Proxmox assigns."""
    image = ROOT / ".cache" / "guest" / "cloud-debian.qcow2"
    subprocess.run([ROOT / "scripts" / "cloud-image", image], check=True, stdin=subprocess.DEVNULL)
    subprocess.run(["cp", image, directory / "root.qcow2"], check=True)
    key = make_key(directory / "key").with_suffix(".pub").read_text().strip()
    seed = Seed(
        path="",
        hostname="db",
        instance_id="5f" * 20,
        user_data=f"{USER_DATA}ssh_authorized_keys: ['{key}']\n",
        network_config=NETWORK_CONFIG,
    )
    (directory / "seed.iso").write_bytes(build_seed(seed))
    command = f"""
        qemu-system-x86_64 -machine pc -m 512 -nodefaults -display none -device VGA,addr=2
        -serial file:console -serial file:identity -device virtio-scsi-pci,addr=5
        -drive file=root.qcow2,if=none,id=root,cache=unsafe -device scsi-hd,drive=root,bootindex=1
        -drive file=seed.iso,format=raw,if=none,id=seed -device virtio-blk-pci,drive=seed,addr=0xa
        -device virtio-net-pci,mac={MACS[0]},addr=0x12
        -device virtio-net-pci,mac={MACS[1]},addr=0x13
    """
    subprocess.run(command.split(), cwd=directory, check=True, timeout=SECONDS)


@pytest.fixture(scope="module")
def source() -> Iterator[Path]:
    with scratch_directory() as directory:
        provision(directory)
        yield directory


@pytest.fixture
def user() -> Iterator[User]:
    """A user of a node whose network `lan` has no DHCP server."""
    with namespaced_daemon() as node, Client(endpoint=node.endpoint) as client:
        # The inherited /sys lists the interfaces of the host's network namespace.
        node.host.inside("mount", "--mkdir", "-t", "sysfs", "sysfs", "/run/sys")
        for path in ("/sys/class/net", "/sys/devices/virtual/net"):
            node.host.inside("mount", "--bind", f"/run{path}", path)
        node.host.inside("ip", "link", "add", "vmbr0", "up", "type", "bridge")
        node.host.inside("ip", "address", "add", "192.0.2.1/24", "dev", "vmbr0")
        user = User(node, client)
        user.run("network", "create", "lan", "--bridge", "vmbr0")
        yield user


def assert_same_guest(user: User, source: Path, name_in_debian_12: str) -> None:
    host_key, *identity = (source / "identity").read_text().splitlines()
    (source / "known").write_text(f"{ADDRESS} {host_key}\n")
    options = ("BatchMode=yes", "StrictHostKeyChecking=yes", f"UserKnownHostsFile={source}/known")
    ssh = ["ssh", "-F", "none", "-i", f"{source}/key", *(f"-o{option}" for option in options)]

    def run(script: str) -> str:
        command = user.node.host.entering(*ssh, f"debian@{ADDRESS}", "sudo sh")
        done = subprocess.run(command, input=script, capture_output=True, text=True, check=False)
        print(done.stdout, done.stderr)
        assert "Host key verification failed" not in done.stderr
        return done.stdout

    user.client.wait_vm(
        NAME, [WaitCondition.CONSOLE], console_text="login:", timeout_seconds=SECONDS
    )
    wait_until(lambda: run("echo up"), "the guest answers at its address", SECONDS, poll_seconds=2)
    assert run(IDENTITY).splitlines() == identity
    wait_until(lambda: SECOND_ADDRESS in run("ip -brief address"), "ens19 is configured", SECONDS)
    output = run("NET_NAMING_SCHEME=v252 udevadm test-builtin net_id /sys/class/net/ens19")
    names = dict(re.findall(r"ID_NET_NAME_(\w+)=(\w+)", output))
    assert names.get("SLOT", names["PATH"]) == name_in_debian_12


def test_cold_import(user: User, source: Path) -> None:
    (source / "104.conf").write_text(CONFIG)
    user.client.import_vm(source / "104.conf", name=NAME, networks=["lan"], power=Power.RUNNING)
    assert_same_guest(user, source, "ens19")


def test_live_import(user: User, source: Path) -> None:
    """Debian 13 names interfaces alike on both of Proxmox's chipsets, so this test covers Q35."""
    with source_host(user.node.root / "source", user.node.data_dir) as host:
        (host.home / "config").write_text(f"{CONFIG}machine: q35\n")
        (host.home / "root.qcow2").unlink()
        (host.home / "root.qcow2").symlink_to(source / "root.qcow2")
        # The node has its own network namespace, so it cannot reach the port of sshd.
        user.node.host.inside("mkdir", "-p", "/run/sshd")
        with (host.node_directory / "config").open("a") as config:
            config.write(f"ProxyCommand {find_sshd()} -i -f {host.home}/sshd_config\n")
        host.lock()
        spec = VmSpec(name=NAME)
        list(user.client.adopt_vm(NAME, spec, networks=["lan"], power=Power.RUNNING, live=True))
        assert_same_guest(user, source, "enp6s19")
        user.client.wait_vm(NAME, [WaitCondition.COPIED], timeout_seconds=SECONDS)
