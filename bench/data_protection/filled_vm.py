"""Creates the stopped VM whose volume Blixard and restic back up and restore."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from bench.common.real_files import real_data
from blixard.client.blocking import Client
from blixard.hypervisor.host.layout import Layout
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from blixard.model.volume import MIB
from tests.support.programs.daemon import DaemonProcess


def create_filled_vm(client: Client, daemon: DaemonProcess, name: str, mebibytes: int) -> Path:
    """Create a VM with a volume that is full of real files, and return the volume's path."""
    raw = daemon.root / "disk.raw"
    raw.write_bytes(os.urandom(4096))
    client.upload_image(raw, "tiny", "1")
    disks = (DiskSpec(volume="data", size_mib=mebibytes),)
    client.create_vm(VmSpec(name=name, image="tiny", disks=disks), power=Power.STOPPED)
    volume, files = volume_path(client, daemon, name), real_data()
    with raw.open("wb") as file:
        while file.tell() < mebibytes * MIB:
            file.write(next(files))
        file.truncate(mebibytes * MIB)
    run_program("qemu-img", "convert", "-n", "-f", "raw", "-O", "qcow2", raw, volume)
    raw.unlink()
    run_program("sync", volume)
    return volume


def volume_path(client: Client, daemon: DaemonProcess, vm: str) -> Path:
    """Wait until a VM is defined, and return the path of its volume."""
    client.wait_vm(vm, [WaitCondition.DEFINED])
    return Layout(daemon.data_dir).volume(client.volume(client.vm(vm).spec.disks[0].volume).uuid)


def run_program(*command: str | Path) -> None:
    """Run a program, whose output appears only in the error."""
    subprocess.run(command, check=True, capture_output=True, text=True)
