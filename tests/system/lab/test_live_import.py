"""The playbook live_import moves a VM with two disks from a plain libvirt host.

The tests share one source VM, and the last test moves it.
"""

from __future__ import annotations

import json
import os
import random
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from blixard.model.volume import MIB
from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.guest import SECTOR_BYTES, boot_sector, boots, counts
from tests.system.lab.moves.host import Host
from tests.system.lab.onto_replica.guest import COUNTING_BYTES, DATA, erase_numbers

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(TIMEOUT_S)]

WAIT_SECONDS = 300
MAC = "52:54:00:12:34:99"
ROOT_DISK, DEVICE, CONSOLE = "/srv/root disk.qcow2", "/dev/books-data", "/var/log/libvirt/books.log"
HOOKS = "/etc/libvirt/hooks/qemu.d"
KEYS = "/root/.ssh/authorized_keys"
DOMAIN = f"""
<domain type='qemu'>
  <name>books</name><memory unit='MiB'>64</memory>
  <uuid>7d3f0c52-1b6e-4a90-8c47-5e2a9b1d6f30</uuid>
  <os><type arch='x86_64' machine='q35'>hvm</type></os><features><acpi/></features>
  <devices>
    <disk type='file'><driver type='qcow2'/><source file='{ROOT_DISK}'/><target dev='vda'/></disk>
    <disk type='block'><driver type='raw'/><source dev='{DEVICE}'/><target dev='vdb'/></disk>
    <interface type='user'><mac address='{MAC}'/><model type='virtio'/></interface>
    <serial type='file'><source path='{CONSOLE}'/></serial>
  </devices>
</domain>
"""


class Hosts:
    """A Blixard node, and a source host with a counting guest."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.node, self.source = lab, Host(lab, "node1"), Host(lab, "node2")
        self.root = boot_sector(writing=True).ljust(COUNTING_BYTES, b"\0")
        self.root += random.Random(1).randbytes(16 * MIB)
        self.data = random.Random(2).randbytes(24 * MIB) + bytes(8 * MIB)

    def create_source_vm(self, stack: ExitStack) -> None:
        (backing := self.lab.directory / "data.raw").write_bytes(self.data)
        loop = subprocess.check_output(["losetup", "--find", "--show", backing], text=True).strip()
        stack.callback(subprocess.run, ["losetup", "--detach", loop], check=True)
        os.mknod(self.source.path(DEVICE), os.stat(loop).st_mode, os.stat(loop).st_rdev)
        self.source.path("/srv/root.raw").write_bytes(boot_sector() + self.root[SECTOR_BYTES:])
        self.source.run("qemu-img", "convert", "-O", "qcow2", "/srv/root.raw", ROOT_DISK)
        self.source.path("/srv/books.xml").write_text(DOMAIN)
        # An internal snapshot cannot include the raw disk.
        self.virsh("define /srv/books.xml; detach-disk books vdb --config")
        self.virsh("snapshot-create-as books s1")
        self.virsh("define /srv/books.xml; autostart books; start books")
        self.wait_for_source_guest()

    def wait_for_source_guest(self) -> None:
        log = self.source.path(CONSOLE)
        wait_until(lambda: counts(log.read_text(errors="replace")), "it counts", WAIT_SECONDS)

    def virsh(self, commands: str) -> str:
        return self.source.run("virsh", commands, seconds=WAIT_SECONDS)

    def blixard(self, line: str) -> Any:
        return json.loads(self.node.run("blixard", *line.split(), "-o", "json", seconds=TIMEOUT_S))

    def play(self, *options: str, fails: bool = False, **given: object) -> str:
        given = {"node": "node1", "host": "node2", "vm": "books", "name": "books", **given}
        variables = json.dumps({f"blixard_import_{key}": value for key, value in given.items()})
        program = (ROOT / ".venv/bin/ansible-playbook", "-i", "inventories/lab")
        done = subprocess.run(
            [*program, "blixard.core.live_import", "-e", variables, *options],
            cwd=ROOT,
            env=os.environ | {"BLIXARD_LAB": self.lab.name, "ANSIBLE_PIPELINING": "1"},
            input="",
            capture_output=True,
            text=True,
            check=False,
        )
        print(done.stdout, done.stderr)
        assert bool(done.returncode) == fails
        return " ".join((done.stdout + done.stderr).split())

    def checksums(self) -> str:
        return self.source.run("sha256sum", ROOT_DISK, DEVICE)

    def read_disk(self, path: str) -> bytearray:
        self.node.run("qemu-img", "convert", "-O", "raw", f"{DATA}/{path}", "/var/tmp/disk.raw")
        return bytearray(self.node.path("/var/tmp/disk.raw").read_bytes())

    def assert_no_access_remains(self) -> None:
        assert "blixard-import" not in self.source.path(KEYS).read_text()
        assert not list(self.node.path(f"{DATA}/import-sources").iterdir())
        assert not self.source.find("qemu-nbd")


@pytest.fixture(scope="module")
def hosts() -> Iterator[Hosts]:
    lab = Lab("live-import")
    with ExitStack() as stack:
        stack.callback(lab, "down")
        lab("up", "--hosts", "2", "--release", "bookworm,trixie")
        created = Hosts(lab)
        created.source.run("systemctl", "stop", "blixardd", "blixard-guard", seconds=WAIT_SECONDS)
        created.source.run("rm", "-f", "/usr/bin/blixardd", "/usr/bin/blixard", f"{HOOKS}/blixard")
        created.create_source_vm(stack)
        yield created


def test_checks_leave_the_source_running(hosts: Hosts) -> None:
    domain_id = hosts.virsh("domid books")
    plan = hosts.play("--check")
    assert "becomes volume disk2-books" in plan
    assert "snapshot s1 is not imported, and a revert to it removes" in plan
    hosts.assert_no_access_remains()
    assert "Nothing was imported" in hosts.play(networks=["missing"], fails=True)
    hosts.assert_no_access_remains()
    assert hosts.virsh("domid books") == domain_id


def test_source_starts_again_if_the_vm_cannot_start(hosts: Hosts) -> None:
    domain_id = hosts.virsh("domid books")
    refusal = hosts.node.path(f"{HOOKS}/refuse")
    refusal.write_text('#!/bin/sh\ncat >/dev/null\n[ "$2" != prepare ]\n')
    refusal.chmod(0o755)
    try:
        assert "The import was undone" in hosts.play(fails=True)
    finally:
        refusal.unlink()
    assert int(hosts.virsh("domid books")) > int(domain_id)
    assert "books" in hosts.virsh("list --autostart")
    assert not hosts.blixard("vm list")
    assert not hosts.blixard("volume list")
    hosts.assert_no_access_remains()
    hosts.wait_for_source_guest()


def test_vm_moves_across_a_cut_link_and_a_daemon_kill(hosts: Hosts) -> None:
    node, source = hosts.node, hosts.source
    # The hook records the checksums when the guest has ended, before the node has read anything.
    hook = source.path(f"{HOOKS}/checksums")
    record = f"[ -e /srv/sums ] || sha256sum '{ROOT_DISK}' {DEVICE} >/srv/sums"
    hook.write_text(f'#!/bin/sh\ncat >/dev/null\n[ "$2" != stopped ] || {record}\n')
    hook.chmod(0o755)
    source.run("systemctl", "restart", "libvirtd", seconds=WAIT_SECONDS)
    # The guest begins to write at its next boot, so all numbers on the disk are from the node.
    source.path("/srv/sector").write_bytes(hosts.root[:SECTOR_BYTES])
    device = "/machine/peripheral/virtio-disk0/virtio-backend"
    write = f'qemu-io -d {device} "write -s /srv/sector 0 512"'
    hosts.virsh(f"qemu-monitor-command --hmp books '{write}'")
    slow_link = ("tbf", "rate", "2mbit", "burst", "64kb", "latency", "50ms")
    source.run("tc", "qdisc", "replace", "dev", "host0", "root", *slow_link)
    hosts.play(wait_for_copy=False)
    vm = hosts.blixard("vm show books")
    assert (vm["spec"]["nics"][0]["mac"], vm["spec"]["autostart"]) == (MAC, "always")

    def console() -> str:
        return node.path(f"{DATA}/vms/{vm['uuid']}/console.log").read_text(errors="replace")

    def copy_error() -> str:
        return str(hosts.blixard("vm show books")["status"]["live_copy"]["error"])

    wait_until(lambda: counts(console()), "the guest counts", WAIT_SECONDS)
    hosts.lab("cut", "node1", "node2")
    wait_until(copy_error, "the copy reports the cut", WAIT_SECONDS, poll_seconds=5)
    with pytest.raises(AssertionError, match="this-vm-was-imported-into-blixard"):
        hosts.virsh("start books")
    key = node.path(f"{DATA}/import-sources/books/key").read_text().splitlines()[4]
    assert node.run("grep", "-rlF", "-e", key, DATA).split() == [f"{DATA}/import-sources/books/key"]
    assert key not in node.run("journalctl", "--output=cat")
    hosts.lab("heal")
    counted = len(counts(console()))
    wait_until(lambda: len(counts(console())) > counted + 4, "the guest continues", WAIT_SECONDS)
    assert hosts.blixard("vm show books")["status"]["live_copy"]
    node.kill("/usr/bin/blixardd")
    source.run("tc", "qdisc", "delete", "dev", "host0", "root")
    node.run("systemctl", "restart", "blixardd", seconds=WAIT_SECONDS)
    hosts.play()
    assert "changed=0" in hosts.play()

    assert boots([console()]) == 1
    counted = max(counts(console()))
    print("the guest has counted to", counted)
    hosts.blixard("vm stop books --force")
    root = hosts.read_disk(f"vms/{vm['uuid']}/root.qcow2")
    assert erase_numbers(root) >= counted
    data = hosts.read_disk(f"volumes/{hosts.blixard('volume show disk2-books')['uuid']}.qcow2")
    are_equal = (root == hosts.root, data == hosts.data)  # pytest would print the disks
    assert all(are_equal)
    assert hosts.checksums() == source.path("/srv/sums").read_text()
    assert "books" not in hosts.virsh("list --all --autostart")
    hosts.assert_no_access_remains()
