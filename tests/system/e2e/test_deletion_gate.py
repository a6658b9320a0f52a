"""The deletion gate with QEMU's own locks and headers. The guest only runs its firmware."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.site import run_cli
from tests.support.clusters.stray_data import listed_trash, make_newer
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import virsh
from tests.support.storage.orphans import ORPHAN_UUID
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.libvirt, pytest.mark.long]

NAME = "e2e-gate1"
HALT = b"\xfa\xf4".ljust(510, b"\0") + b"\x55\xaa"


def qemu_io(disk: Path, command: str) -> None:
    subprocess.run(["qemu-io", "-f", "qcow2", "-c", command, disk], check=True)


def test_guest_that_is_newer_than_its_deletion_survives(
    node: DaemonProcess, tmp_path: Path
) -> None:
    (tmp_path / "halt").write_bytes(HALT)
    spec = VmSpec(name=NAME, image="halt", memory_mib=64, disk_mib=8, disks=(DiskSpec("data", 8),))
    layout = Layout(node.data_dir)
    with Client(node.endpoint) as client:
        client.upload_image(tmp_path / "halt", "halt", "1")
        uuid = client.create_vm(spec, power=Power.RUNNING).uuid
        client.wait_vm(NAME, [WaitCondition.RUNNING])
        volume = layout.volume(client.volume("data").uuid)
        stray = volume.rename(layout.volume(ORPHAN_UUID))
        with pytest.raises(BlixardError, match="a guest or a program has"):
            client.delete_unused_data(ORPHAN_UUID)
        stray.rename(volume)
    node.kill()
    make_newer(node.data_dir, "vm")
    node.start()
    with Client(node.endpoint) as client:
        client.delete_vm(NAME, force=True)
        (entry,) = wait_until(lambda: listed_trash(client), "the deletion is refused")
        with pytest.raises(BlixardError, match="is in use"):
            client.delete_unused_data(entry.id, to_trash=True)
        assert uuid in virsh("list", "--uuid")

        virsh("destroy", uuid)
        qemu_io(layout.root_disk(uuid), "write -P 7 1M 4k")
        client.delete_unused_data(entry.id, to_trash=True)
        client.wait_vm(NAME, [WaitCondition.ABSENT])
        client.delete_image("halt", "1")
        run_cli(node, f"unused adopt {entry.id}")
        run_cli(node, f"vm start {NAME}")
        rescued = client.vm(NAME)
        assert rescued.status.state == "running"
        run_cli(node, f"vm stop {NAME} --force")
        for read in ("read -P 0xfa 0 1", "read -P 7 1M 4k"):  # from the image, and from the overlay
            qemu_io(layout.root_disk(rescued.uuid), read)
        run_cli(node, f"vm delete {NAME} --yes")
    assert not list(layout.vms.iterdir()) and uuid not in virsh("list", "--all", "--uuid")


@pytest.fixture
def small_mount() -> Iterator[Path]:
    with scratch_directory() as mount:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m,mode=755", "x", mount], check=True)
        yield mount
        subprocess.run(["umount", "--lazy", mount], check=True)


@pytest.mark.parametrize("sharing", ["", "--shared"])
def test_deletions_free_space_in_a_full_pool(
    small_mount: Path, node: DaemonProcess, tmp_path: Path, sharing: str
) -> None:
    (tmp_path / "halt").write_bytes(HALT)
    options = "--image halt --memory 64MiB --disk 1MiB --pool small"
    for command in (
        f"image import {tmp_path}/halt --name halt --version 1",
        f"pool create small --path {small_mount} {sharing}",
        f"vm create {NAME} {options} --volume big,size=1MiB",
        f"vm create {NAME}-kept {options} --no-start",
        "cluster retention --keep 1d",
    ):
        run_cli(node, command)
    for commands in (
        (f"vm delete {NAME}-kept --yes", f"vm purge {NAME}-kept --yes"),
        ("cluster retention --keep 0", f"vm delete {NAME} --force --yes"),
        ("volume delete big --yes",),
    ):
        with pytest.raises(OSError, match="No space"), (small_mount / "ballast").open("ab") as file:
            file.write(bytes(16 << 20))
        node.kill()  # The daemon must also accept a pool that is full from the start.
        node.start()
        for command in commands:
            run_cli(node, command)
        wait_until(lambda: os.statvfs(small_mount).f_bavail, "the space is free")
    assert not list(small_mount.rglob("*.qcow2"))
    run_cli(node, "pool delete small --yes")
