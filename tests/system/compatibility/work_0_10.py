"""A program written for the backup and replication API of version 0.10.0.

    work_0_10.py back-up ENDPOINT DATA_DIR      after `work.py fill`: backups and a schedule
    work_0_10.py restore ENDPOINT               verify all backups, and restore the newest
    work_0_10.py look ENDPOINT                  print the backups and schedules as JSON

Like work.py, it runs with the package that PYTHONPATH names.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from blixard.client.blocking import Client
from blixard.hypervisor.fake import content
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.vm import Power, VmSpec, WaitCondition

BLOCK = 2**16
BLOCKS = {BLOCK: b"first" * 100, 5 * BLOCK: b"second" * 100}
"""What is written to each disk, by offset. A checkpoint lies between the two."""
REPLICA_UUID = "00000000-0000-4000-8000-000000000010"
REPLICA_IMAGE = b"boot" * 2**14
REPLICA_BYTES = 2**20
"""The replica in the archive's directory ``qcow2``, in the files that a libvirt host keeps."""


def until(holds: Callable[[], object]) -> None:
    """Poll, because version 0.10.0 has no call that waits for a schedule or a replica."""
    deadline = time.monotonic() + 600
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def back_up(client: Client, data_dir: str) -> None:
    """A full and an incremental backup of `web`, and a scheduled one of `off`."""
    client.init_vm_backup_store()
    disk = Path(data_dir, "vms", client.vm("web").uuid, "root.qcow2")
    client.update_vm(VmSpec(name="web", disk_mib=16))
    until(lambda: content.DiskContent(disk).size_bytes == 2**24)
    for offset, data in BLOCKS.items():
        content.write(disk, offset, data)
        client.backup_vm("web")
    weekly = BackupScheduleSpec(
        name="weekly", vms=("off",), every_seconds=7 * 86400, keep=Retention(last=1)
    )
    client.set_backup_schedule(weekly)
    until(lambda: client.backup_schedule("weekly").vms[0].backup)
    client.set_backup_schedule(
        BackupScheduleSpec(name="weekly", paused=True), update_mask=["paused"]
    )


def restore(client: Client) -> None:
    """Verify the store, and restore `web` as `again`."""
    assert not any(item.problem for item in client.verify_vm_backups())
    client.restore_vm("web", new_name="again", power=Power.STOPPED)
    client.wait_vm("again", [WaitCondition.DEFINED], timeout_seconds=600.0)


def look(client: Client) -> None:
    """Print the backups and schedules."""
    seen = {
        "backups": client.vm_backups(),
        "schedules": [schedule.spec for schedule in client.backup_schedules()],
    }
    json.dump(msgspec.to_builtins(seen), sys.stdout, indent=1, sort_keys=True)


def main(command: str, endpoint: str, *more: str) -> None:
    """Run one of the commands."""
    commands: dict[str, Callable[..., None]] = {
        "back-up": back_up,
        "restore": restore,
        "look": look,
    }
    with Client(endpoint) as client:
        commands[command](client, *more)


if __name__ == "__main__":
    main(*sys.argv[1:])
