"""qemu-img copies the disk of a VM without an image, whose base file has the length 0."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.hypervisor.host.layout import Layout
from blixard.model.vm import VmSpec, WaitCondition
from tests.hypervisor.hosts import qemu_io
from tests.support.programs.daemon import DaemonProcess
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.libvirt, pytest.mark.long]


def test_export_and_restored_volume_equal_the_disk(node: DaemonProcess, tmp_path: Path) -> None:
    name, layout = "e2e-empty", Layout(node.data_dir)
    (node.root / "nas").mkdir(exist_ok=True)
    with Client(node.endpoint) as client:
        vm = client.create_vm(VmSpec(name=name, disk_mib=8, boot_order=("network",)))
        client.wait_vm(name, [WaitCondition.STOPPED], timeout_seconds=120)
        disk = layout.vm(vm.uuid).disk
        qemu_io(str(disk), "write -P 7 1M 4k")
        client.export_vm(name, tmp_path / "vm.tar")
        client.init_vm_backup_store()
        client.backup_vm(name)
        client.restore_vm_disk(name, "restored")
        wait_until(lambda: client.volume("restored").seen_mib, "the volume is ready", 120)
        volume = layout.volume(client.volume("restored").uuid)
    subprocess.run(["tar", "-xf", "vm.tar"], cwd=tmp_path, check=True)
    for copy in (tmp_path / "disk.qcow2", volume):
        subprocess.run(["qemu-img", "compare", "-U", disk, copy], check=True)
