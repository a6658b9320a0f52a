"""A program written for the backup and replication API of version 0.10.0.

    work_0_10.py back-up ENDPOINT DATA_DIR      after `work.py fill`: backups and a schedule
    work_0_10.py replicate ENDPOINT DATA_DIR    a VM on node a1 (DATA_DIR is a1's) with a replica
    work_0_10.py restore ENDPOINT               verify all backups, and restore the newest
    work_0_10.py look ENDPOINT                  print the backups and schedules as JSON
    work_0_10.py write-replica DIRECTORY        a replica in qcow2 files, as libvirt hosts keep it

Like work.py, it runs with the package that PYTHONPATH names.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import sys
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from blixard.client.blocking import Client
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, WaitCondition

try:
    from blixard.hypervisor.fake import content
except ImportError:  # version 0.10.0
    from blixard.vm.fake import content

BLOCK = 2**16
BLOCKS = {BLOCK: b"first" * 100, 5 * BLOCK: b"second" * 100}
"""What is written to each disk, by offset. A checkpoint lies between the two."""
REPLICA_UUID = "00000000-0000-4000-8000-000000000010"
REPLICA_IMAGE = b"boot" * 2**14
REPLICA_BYTES = 2**20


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
    until(lambda: content.Content(disk).size_bytes == 2**24)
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


def replicate(client: Client, data_dir: str) -> None:
    """A running VM whose replica consists of a first transfer and a later one."""
    protect = Protect(copies=1, every_seconds=1)
    spec = VmSpec(name="db", image="base:1", disk_mib=16, protect=protect)
    uuid = client.create_vm(spec, power=Power.RUNNING, on_node="a1").uuid
    client.wait_vm("db", [WaitCondition.RUNNING], timeout_seconds=600.0)

    def replicated_at_ms() -> int:
        protection = client.vm("db").status.protection
        return 0 if protection is None else protection.taken_at_ms

    for offset, data in BLOCKS.items():
        content.write(Path(data_dir, "vms", uuid, "root.qcow2"), offset, data)
        written_ms = time.time() * 1000
        until(lambda written_ms=written_ms: replicated_at_ms() > written_ms)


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


async def write_replica(directory: Path) -> None:
    """Runs with version 0.10.0 only, whose internals it uses. The second write is left unmerged."""
    from blixard.model.boot_state import BootState
    from blixard.standby import boot, pieces
    from blixard.standby.copy import Copy
    from blixard.standby.disks import Disks
    from blixard.standby.index import ROOT, Kept, Point
    from blixard.vm.backend import Accelerator
    from blixard.vm.checkpoints import Extent
    from blixard.vm.libvirt.backend import LibvirtBackend

    image = directory / "image"
    image.write_bytes(REPLICA_IMAGE)
    place = directory / "standby" / REPLICA_UUID
    replica = Copy(Disks(place, LibvirtBackend(Accelerator.TCG), lambda _: image))
    state = boot.packed(BootState())
    for number, (offset, data) in enumerate(BLOCKS.items()):
        requested = Point(
            checkpoint=f"checkpoint-{number}",
            taken_at_ms=number + 1,
            epoch=0,
            quiesced=False,
            image=hashlib.sha256(REPLICA_IMAGE).hexdigest(),
            image_format="raw",
            boot=boot.digest(state),
            disks={ROOT: Kept(file="", size_bytes=REPLICA_BYTES)},
        )
        point = replica.point_for(requested, set() if number else {ROOT})
        extent = Extent(offset, BLOCK)
        async with replica.arrival(point, {ROOT: [extent]}, state) as arrival:
            await arrival.put(*pieces.made_of(ROOT, [(extent, data.ljust(BLOCK, b"\0"))]))
    assert replica.index.deltas


def main(command: str, target: str, *more: str) -> None:
    """Run one of the commands."""
    if command == "write-replica":
        asyncio.run(write_replica(Path(target)))
        return
    commands: dict[str, Callable[..., None]] = {
        "back-up": back_up,
        "replicate": replicate,
        "restore": restore,
        "look": look,
    }
    with Client(target) as client:
        commands[command](client, *more)


if __name__ == "__main__":
    main(*sys.argv[1:])
