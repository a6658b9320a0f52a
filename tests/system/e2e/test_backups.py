"""A running guest is backed up, then restored in place and on a new cluster."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import DiskSpec, Firmware, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains
from tests.support.vm import tpm

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1800)]

NAME = "e2e-backup1"
DATA = "/dev/$(basename $(dirname $(grep -lx data /sys/block/*/serial)))"
ROOT = "/dev/vda"


@contextmanager
def cluster(store: Path, key: Path) -> Iterator[Client]:
    """Run a single-node cluster, and copy its secrets key to `key` afterwards."""
    with scratch_directory() as root:
        settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
        settings |= {"backup.stores": f"nas={store}", "backup.old_keys": str(key)}
        daemon = DaemonProcess(root, settings=settings)
        try:
            daemon.start()
            with Client(daemon.endpoint) as client:
                yield client
            shutil.copy(daemon.data_dir / "pki" / "secrets.key", key)
        finally:
            daemon.close()
            remove_domains(daemon.data_dir)


def in_guest(client: Client, script: str) -> str:
    client.wait_vm(NAME, [WaitCondition.RUNNING, WaitCondition.AGENT], timeout_seconds=600)
    items = list(client.exec_vm(NAME, ["sh", "-ec", script], timeout_seconds=300))
    assert items[-1].exit_code == 0, items
    return b"".join(item.stdout for item in items).decode(errors="replace")


def write(client: Client, mib: int) -> str:
    """Write to both disks, and return their checksums."""
    for disk in (DATA, ROOT):
        in_guest(
            client, f"dd if=/dev/urandom of={disk} bs=1M seek={mib} count=1 conv=fsync,notrunc"
        )
    return checksums(client)


def checksums(client: Client) -> str:
    return in_guest(
        client, f"for d in {DATA} {ROOT}; do dd if=$d bs=1M skip=200 count=3 | md5sum; done"
    )


def test_backup_restores_disks_tpm_and_user_data(guest_image: Path, tmp_path: Path) -> None:
    store, key = tmp_path / "store", tmp_path / "old.key"
    spec = VmSpec(
        name=NAME,
        image="tiny",
        vcpus=1,
        memory_mib=256,
        disk_mib=256,
        disks=(DiskSpec("data", 256),),
        firmware=Firmware.UEFI,
        tpm=True,
        user_data="#!/bin/sh\necho its user-data\n",
    )
    with cluster(store, key) as client:
        client.upload_image(guest_image, "tiny", "1")
        client.init_vm_backup_store()
        original = client.create_vm(spec, power=Power.RUNNING)
        in_guest(client, tpm.store_shell_line(b"its keys"))
        tpm_content = in_guest(client, tpm.READ_SHELL_LINE)
        assert "its keys" in tpm_content
        first_sums, first = write(client, 200), client.backup_vm(NAME)
        second_sums, second = write(client, 201), client.backup_vm(NAME)
        assert (second.incremental, second.quiesced) == (True, True)
        assert 2 << 20 <= second.read_bytes < 3 << 20
        client.stop_vm(NAME, force=True)
        client.wait_vm(NAME, [WaitCondition.STOPPED])
        client.restore_vm(NAME, backup=first.id, replace=True, power=Power.RUNNING)
        assert (checksums(client), in_guest(client, tpm.READ_SHELL_LINE)) == (
            first_sums,
            tpm_content,
        )
        client.delete_vm_backups([first.id])
    with cluster(store, key) as client:
        restored = client.restore_vm(NAME, keep_identity=True, power=Power.RUNNING)
        assert (restored.uuid, restored.spec) == (original.uuid, original.spec)
        assert (checksums(client), in_guest(client, tpm.READ_SHELL_LINE)) == (
            second_sums,
            tpm_content,
        )
        client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text="its user-data")
