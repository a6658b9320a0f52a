"""VMs from Proxmox, virt-manager and VMware are imported with the documented commands, and boot."""

from __future__ import annotations

import base64
import json
import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import VmSpec, WaitCondition
from tests.hypervisor.hosts import guest_directory, remove_guest_directory
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.stale_domains import virsh
from tests.support.vm import foreign_vms, tpm

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]

SECONDS = 1200
DOMAIN = "e2e-books"
DEVICES = "cd /sys/bus/pci/devices; for d in *; do echo $(cat $d/vendor $d/device); done"
E1000, E1000E, VMXNET3 = "0x8086 0x100e", "0x8086 0x10d3", "0x15ad 0x07b0"
VIRTIO_DISK, VIRTIO_SCSI = "0x1af4 0x1042", "0x1af4 0x1048"


class User:
    """Runs CLI commands, and inspects guests."""

    def __init__(self, node: DaemonProcess, client: Client, scratch: Path) -> None:
        self.node, self.client, self.scratch = node, client, scratch

    def run(self, *args: object, status: int = 0) -> str:
        result = subprocess.run(
            (sys.executable, "-m", "blixard.cli", "vm", *map(str, args)),
            env=os.environ | {"BLIXARD_ENDPOINT": self.node.endpoint},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        print("$ blixard vm", *args, f"\n{result.stdout}")
        assert result.returncode == status
        return result.stdout

    def shell(self, name: str, line: str) -> str:
        self.client.wait_vm(name, [WaitCondition.AGENT], timeout_seconds=SECONDS)
        printed = b"".join(item.stdout for item in self.client.exec_vm(name, ["sh", "-c", line]))
        return printed.decode("latin-1")

    def has_data(self, name: str) -> bool:
        file = self.node.data_dir / "volumes" / f"{self.client.volume(name).uuid}.qcow2"
        return foreign_vms.has_sample_data(file, self.scratch)

    def uefi_variables(self, name: str) -> bytes:
        return (self.node.data_dir / "vms" / self.client.vm(name).uuid / "nvram.fd").read_bytes()


@pytest.fixture
def user(node: DaemonProcess, tmp_path: Path) -> Iterator[User]:
    with Client(endpoint=node.endpoint) as client:
        yield User(node, client, tmp_path)
        for vm in client.list_vms():
            client.delete_vm(vm.spec.name, force=True)
            client.wait_vm(vm.spec.name, [WaitCondition.ABSENT])
            assert not Path("/var/lib/libvirt/swtpm", vm.uuid).exists()


def tpm_of_proxmox(directory: Path, secret: bytes) -> bytes:
    """Return the state of a TPM that stores a secret, in Proxmox's single-file format."""
    file = directory / "tpm.raw"
    file.write_bytes(bytes(4 << 20))
    ours, theirs = socket.socketpair()
    command = ["swtpm", "chardev", "--tpm2", "--fd", str(theirs.fileno())]
    command += [
        "--tpmstate",
        f"backend-uri=file://{file}",
        "--flags",
        "not-need-init,startup-clear",
    ]
    with ours, theirs, subprocess.Popen(command, pass_fds=[theirs.fileno()]) as swtpm:
        ours.settimeout(SECONDS)
        try:
            for request in tpm.store_commands(secret):
                ours.sendall(request)
                assert ours.recv(4096)[6:10] == bytes(4), "the TPM command failed"
        finally:
            swtpm.terminate()
    return file.read_bytes()


def test_proxmox_vm_is_imported(user: User, guest_image: Path, tmp_path: Path) -> None:
    variables = Path("/usr/share/OVMF/OVMF_VARS_4M.fd")
    state = tpm_of_proxmox(tmp_path, b"from pve")
    conf = foreign_vms.write_proxmox_vm(tmp_path, guest_image, variables, state)
    args = ("import", conf, "--disks", tmp_path / "var/lib/vz")
    before = user.run(*args, "--dry-run")
    assert not user.client.list_vms()
    after = user.run(*args)
    differences = [line for line in after.splitlines() if "warning" in line]
    assert differences and all(line in before for line in differences)
    assert user.uefi_variables("books-pve") == variables.read_bytes()
    assert user.has_data("disk2-books-pve")
    user.run("start", "books-pve")
    devices = user.shell("books-pve", DEVICES)
    assert E1000 in devices and VIRTIO_SCSI in devices
    assert "from pve" in user.shell("books-pve", tpm.READ_SHELL_LINE)
    cpus = user.shell("books-pve", "cat /sys/devices/system/cpu/cpu?/topology/physical_package_id")
    assert cpus.split() == ["0", "0"], "cores of one socket"


def test_vmware_vm_is_imported(user: User, guest_image: Path, tmp_path: Path) -> None:
    foreign_vms.write_ovf_export(tmp_path, guest_image)
    (tmp_path / "shop.ova").write_bytes(foreign_vms.ova(tmp_path))
    assert "is on bus sata instead of lsilogicsas" in user.run(
        "import", tmp_path / "shop.ovf", "--dry-run"
    )
    user.run("import", tmp_path / "shop.ova", "--name", "e2e-shop", "--start")
    devices = user.shell("e2e-shop", f"{DEVICES}; ls -d /sys/firmware/efi")
    assert devices.count(VMXNET3) == 2 and VIRTIO_DISK not in devices and "efi" in devices
    assert user.has_data("disk2-e2e-shop")
    assert user.client.volume("disk3-e2e-shop").seen_mib == 1024


def in_domain(line: str) -> None:
    """Run a shell command in the unmanaged domain's guest, once the guest has booted."""

    def agent_command(execute: str, **arguments: object) -> dict[str, object]:
        request = json.dumps({"execute": execute, "arguments": arguments})
        printed = virsh("qemu-agent-command", DOMAIN, request).strip()
        answer: dict[str, object] = json.loads(printed or "{}")
        return answer

    deadline = time.monotonic() + SECONDS
    script = base64.b64encode(line.encode()).decode()
    while not (started := agent_command("guest-exec", path="/bin/sh", **{"input-data": script})):
        assert time.monotonic() < deadline
        time.sleep(1)  # poll, because no event reports that the guest has booted
    process = started["return"]
    assert isinstance(process, dict)
    while "exitcode" not in str(agent_command("guest-exec-status", **process)):
        assert time.monotonic() < deadline
        time.sleep(0.2)


@pytest.fixture
def foreign_domain(guest_image: Path) -> Iterator[Path]:
    """The directory of a stopped, unmanaged domain that has stored a secret in its TPM."""
    directory = guest_directory()
    shutil.copy(guest_image, directory / "système.qcow2")
    (directory / "data.img").write_bytes(foreign_vms.DATA)
    xml = directory / "books.xml"
    xml.write_text(foreign_vms.DOMAIN.format(name=DOMAIN, directory=directory), encoding="utf-8")
    try:
        assert virsh("define", str(xml)).strip() and virsh("start", DOMAIN).strip()
        in_domain(tpm.store_shell_line(b"from kim"))
        assert virsh("destroy", DOMAIN).strip()
        xml.write_text(virsh("dumpxml", DOMAIN), encoding="utf-8")
        yield directory
    finally:
        virsh("destroy", DOMAIN)
        virsh("undefine", "--nvram", DOMAIN)
        remove_guest_directory(directory)


def test_virt_manager_domain_on_the_node_is_adopted(user: User, foreign_domain: Path) -> None:
    assert "can be adopted" in user.run("adopt", "--list").partition(DOMAIN)[2].split("\n")[0]
    before = user.run("adopt", DOMAIN, "--name", "e2e-books2", "--dry-run")
    assert "the sound card is not imported" in before and not user.client.list_vms()
    user.run("adopt", DOMAIN, "--name", "e2e-books2")
    assert user.uefi_variables("e2e-books2") == (foreign_domain / "books_VARS.fd").read_bytes()
    assert user.has_data("disk2-e2e-books2")
    user.run("start", "e2e-books2")
    devices = user.shell("e2e-books2", DEVICES)
    assert E1000E in devices and VIRTIO_DISK not in devices
    assert "from kim" in user.shell("e2e-books2", tpm.READ_SHELL_LINE)


def test_imported_virt_manager_vm_keeps_its_keys_when_copied(
    user: User, foreign_domain: Path, tmp_path: Path
) -> None:
    """Each way to copy a VM preserves the UEFI variables and the TPM state, or is refused."""
    state = f"tpm=/var/lib/libvirt/swtpm/{virsh('domuuid', DOMAIN).strip()}/tpm2/tpm2-00.permall"
    user.run("import", foreign_domain / "books.xml", "--name", "e2e-one", "--file", state)
    user.run("update", "e2e-one", "--no-volumes")
    user.client.wait_vm("e2e-one", [WaitCondition.DETACHED])
    assert "TPM" in user.run("clone", "e2e-one", "e2e-clone", status=1)
    user.run("clone", "e2e-one", "e2e-clone", "--no-tpm")
    user.run("export", "e2e-one", tmp_path / "one.tar")
    user.run("import", tmp_path / "one.tar", "--name", "e2e-two")
    for name in ("e2e-clone", "e2e-two"):
        assert user.uefi_variables(name) == (foreign_domain / "books_VARS.fd").read_bytes()
    user.run("start", "e2e-two")
    assert "from kim" in user.shell("e2e-two", tpm.READ_SHELL_LINE)


def test_new_windows_11_vm_starts(user: User, guest_image: Path, tmp_path: Path) -> None:
    """Without Windows, the test ends when secure boot rejects the test guest's loader."""
    (tmp_path / "drivers.iso").write_bytes(b"drivers".ljust(1 << 16, b"\0"))
    user.client.upload_image(tmp_path / "drivers.iso", "drivers", "1")
    user.client.upload_image(guest_image, "tiny", "1")
    args = ("--image", "tiny", "--os", "windows-11", "--drivers", "drivers", "--memory", "256MiB")
    user.run("create", "e2e-desk", *args, "--vcpus", "1")
    conditions = [WaitCondition.CONSOLE]
    user.client.wait_vm("e2e-desk", conditions, console_text="Denied", timeout_seconds=SECONDS)
    user.run("show", "e2e-desk")
    assert "/images/" in virsh("domblklist", "e2e-desk").partition("sdb")[2].split("\n")[0]
    user.client.update_vm(VmSpec(name="e2e-desk"), update_mask=["drivers"])
    assert not user.client.vm("e2e-desk").status.reboot_required
