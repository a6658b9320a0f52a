"""The commands in docs/guides/restore.md get a deleted file back from a real guest's backup."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from blixard.backups.keys import create_key
from blixard.client import Client
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(900)]

NAME = "e2e-files1"
GUIDE = Path(__file__).parents[3] / "docs/guides/restore.md"
LINK = """
until found=$(grep -lx {0} /sys/block/*/serial); do usleep 100000; done
mkdir -p /dev/disk/by-id
ln -sf /dev/$(basename $(dirname $found)) /dev/disk/by-id/virtio-{0}
"""
"""Creates the link that udev creates in an ordinary guest. The test guest has no udev."""
DIGEST = "dd if={0} bs=1M count=64 | md5sum"


def documented_commands() -> list[list[str]]:
    found = re.search(r"```\n(blixard vm backup restore-disk .*?)```", GUIDE.read_text(), re.S)
    assert found is not None
    lines = found[1].replace("web1", NAME).splitlines()
    return [shlex.split(line, comments=True)[1:] for line in lines]


def run(daemon: DaemonProcess, args: list[str]) -> None:
    command = [sys.executable, "-m", "blixard.cli", "--endpoint", daemon.endpoint, *args]
    subprocess.run(command, stdin=subprocess.DEVNULL, check=True)


def in_guest(client: Client, script: str) -> str:
    items = list(client.exec_vm(NAME, ["sh", "-ec", script], timeout_seconds=300))
    assert items[-1].exit_code == 0, items
    return b"".join(item.stdout for item in items).decode()


def test_file_and_root_disk_are_restored_from_a_backup(
    guest_image: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
    create_key(tmp_path / "key")
    settings |= {"backup.stores": f"nas={tmp_path}/store", "backup.keys": f"nas={tmp_path}/key"}
    with scratch_directory() as root:
        daemon = DaemonProcess(root, name="e2efiles", settings=settings)
        try:
            daemon.start()
            with Client(daemon.endpoint) as client:
                client.upload_image(guest_image, "tiny", "1")
                client.init_vm_backup_store()
                disks = (DiskSpec("data", 16),)
                spec = VmSpec(name=NAME, image="tiny", memory_mib=192, disk_mib=256, disks=disks)
                client.create_vm(spec, power=Power.RUNNING)
                client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=600)
                data = "/dev/disk/by-id/virtio-data"
                in_guest(
                    client,
                    f"{LINK.format('data')} mke2fs {data}\n"
                    f"mkdir /data; mount -t ext4 {data} /data\n"
                    "echo figures >/data/report.txt\n"
                    "dd if=/dev/urandom of=/dev/vda bs=1M seek=40 count=1 conv=fsync,notrunc\n"
                    "dd if=/dev/zero of=/dev/vda bs=1M seek=4 count=1 conv=fsync,notrunc",
                )
                root_digest = in_guest(client, DIGEST.format("/dev/vda"))
                client.backup_vm(NAME)
                in_guest(client, "rm /data/report.txt")

                direct = f"vm backup restore-file {NAME} /report.txt --disk data --to direct.txt"
                run(daemon, direct.split())
                assert Path("direct.txt").read_text() == "figures\n"

                for args in documented_commands():
                    if "mount -o ro" in args[-1]:
                        in_guest(client, LINK.format("rescue"))
                    run(daemon, args)
                assert Path("report.txt").read_text() == "figures\n"
                assert [volume.name for volume in client.volumes()] == ["data"]

                client.restore_vm_disk(NAME, "old-root")
                attach = ["vm", "update", NAME, "--volume", "data", "--volume", "old-root"]
                run(daemon, attach)
                copy = DIGEST.format("/dev/disk/by-id/virtio-old-root")
                assert in_guest(client, LINK.format("old-root") + copy) == root_digest
        finally:
            daemon.close()
            remove_domains(daemon.data_dir)
