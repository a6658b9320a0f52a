"""A real guest with a TPM returns to its earlier files when its live restore is cancelled."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.hypervisor.libvirt.domain.tpm_state import state_path
from blixard.model.vm import DiskSpec, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess
from tests.support.vm.backups import store_files
from tests.support.waiting import wait_until
from tests.system.lab.live_restore.guest import boot_sector
from tests.system.lab.moves.guest import counts

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(900)]

NAME, SECONDS = f"e2e-live-{os.getpid()}", 90


def test_cancelled_and_completed_replacement(node: DaemonProcess, tmp_path: Path) -> None:
    def wait(condition: WaitCondition) -> None:
        client.wait_vm(NAME, [condition], timeout_seconds=SECONDS)

    def wait_for_records() -> None:
        wait(WaitCondition.RUNNING)
        log = directory / "console.log"
        before = len(counts(log.read_text()))
        wait_until(lambda: len(counts(log.read_text())) > before, "the guest writes", SECONDS)

    def files() -> dict[Path, bytes]:
        tpm = state_path(uuid, Path("/var/lib/libvirt/swtpm"))
        return {path: path.read_bytes() for path in (tpm, *node.data_dir.rglob("*.qcow2"))}

    with Client(node.endpoint, timeout=SECONDS) as client:
        (tmp_path / "image").write_bytes(boot_sector())
        client.upload_image(tmp_path / "image", "records", "1")
        disks = DiskSpec("data", 32), DiskSpec("fixed", 1, read_only=True)
        spec = VmSpec(
            name=NAME, image="records", memory_mib=64, disk_mib=256, disks=disks, tpm=True
        )
        uuid = client.create_vm(spec).uuid
        directory = node.data_dir / "vms" / uuid
        wait(WaitCondition.STOPPED)
        client.init_vm_backup_store("nas")
        client.backup_vm(NAME)
        earlier_packs = store_files(node.root / "nas", "packs")
        volume = node.data_dir / "volumes" / f"{client.volume('data').uuid}.qcow2"
        subprocess.run(["qemu-io", "-c", "write -P 7 20M 1M", volume], check=True)
        backup = client.backup_vm(NAME)
        client.start_vm(NAME)
        wait_for_records()
        client.stop_vm(NAME, force=True)
        wait(WaitCondition.STOPPED)
        replaced = files()
        # The copy has to wait for the volume's data, which the guest does not read.
        (pack,) = set(store_files(node.root / "nas", "packs")).difference(earlier_packs)
        hidden = pack.rename(node.root / "pack")

        client.restore_vm(NAME, replace=True, live=True)
        wait_for_records()
        client.cancel_live_copy(NAME, discard_writes=True)
        wait(WaitCondition.STOPPED)
        is_unchanged = files() == replaced  # pytest would print both values
        assert is_unchanged

        # The first attempt has marked the backup as damaged, which would prevent the second.
        hidden.rename(pack)
        assert not any(item.problem for item in client.verify_vm_backups(NAME))
        pack.rename(hidden)
        client.restore_vm(NAME, backup=backup.id, replace=True, live=True)
        wait_for_records()
        client.update_vm(VmSpec(name=NAME, disk_limit_iops=500))
        wait(WaitCondition.APPLIED)
        client.create_snapshot(NAME, "waiting", disk_only=True)
        hidden.rename(pack)
        wait(WaitCondition.COPIED)
        client.wait_snapshot(NAME, "waiting", timeout_seconds=SECONDS)
        wait_for_records()
        client.backup_vm(NAME)
        # The only additional files are the replaced disks, which form one old disk.
        assert len(client.old_disks(NAME)) == 1
        assert len(files()) == len(replaced) + 1 + len(disks)
