"""A program written for the API of version 0.17.0.

    work_0_17.py fill ENDPOINT DATA_DIR STORE    a VM with a device; verdicts; a live restore
    work_0_17.py look ENDPOINT                   print the resources as JSON

Like work.py, it runs with the package that PYTHONPATH names. It needs the image of `work.py fill`,
an initialized store, and a daemon with `SETTINGS`.
"""

from __future__ import annotations

import json
import random
import sys
import time
from pathlib import Path
from typing import Any

import msgspec

from blixard.client.blocking import Client
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.hypervisor.host.live_disks import overlay_path
from blixard.model.device import DeviceClassSpec
from blixard.model.vm import Power, VmSpec, WaitCondition

SETTINGS = {"vm.fake_devices": "pci:10de:2236"}
BACKED_UP = (2**20, random.Random(17).randbytes(2**13))
REPLACED = (2 * 2**20, b"written after the backup")
OVERLAID = (3 * 2**20, b"written during the live restore")
"""The offsets and the data of the writes to the VM `restoring`."""


def _create_vm(client: Client, data_dir: Path, name: str, **options: Any) -> Path:
    spec = VmSpec(name=name, image="base:1", memory_mib=64, disk_mib=16, **options)
    vm = client.create_vm(spec, power=Power.RUNNING, on_node="n1")
    client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
    return Layout(data_dir).vm(vm.uuid).disk


def toggle_damage(pack: Path) -> None:
    """Damage a chunk of an intact pack, or undo that damage."""
    data = bytearray(pack.read_bytes())
    data[len(data) // 2] ^= 0xFF
    pack.write_bytes(data)


def _take_damaged_backup(client: Client, store: Path, name: str) -> Path:
    """Back a VM up, damage the new data, and return the path of the damaged pack."""
    before = set(store.glob("**/packs/**/*"))
    client.backup_vm(name)
    added = filter(Path.is_file, set(store.glob("**/packs/**/*")) - before)
    pack = max(added, key=lambda path: path.stat().st_size)
    toggle_damage(pack)
    return pack


def record_verdicts(client: Client, data_dir: Path, store: Path) -> None:
    """Create the VM `checked`, whose four backups have different verdicts."""
    disk = _create_vm(client, data_dir, "checked")
    client.backup_vm("checked")
    for program in ("true", "missing"):
        backup = client.backup_vm("checked")
        drill = client.drill_vm_backup("checked", backup=backup.id, command=[program], node="n1")
        client.wait_operation(drill.id)
    content.write(disk, 2**20, random.Random(1).randbytes(2**13))
    _take_damaged_backup(client, store, "checked")
    list(client.verify_vm_backups("checked"))


def stall_live_restore(client: Client, data_dir: Path, store: Path) -> None:
    """Restore the VM `restoring` in place. The file `damaged-pack` names what stalls the copy."""
    disk = _create_vm(client, data_dir, "restoring")
    content.write(disk, *BACKED_UP)
    pack = _take_damaged_backup(client, store, "restoring")
    (data_dir / "damaged-pack").write_text(str(pack.relative_to(store)))
    content.write(disk, *REPLACED)
    client.stop_vm("restoring", force=True)
    client.wait_vm("restoring", [WaitCondition.STOPPED], timeout_seconds=600.0)
    client.restore_vm("restoring", replace=True, live=True)
    client.wait_vm("restoring", [WaitCondition.RUNNING], timeout_seconds=600.0)
    content.write(overlay_path(disk), *OVERLAID)
    deadline = time.monotonic() + 300
    while not client.vm("restoring").status.live_copy.error:
        assert time.monotonic() < deadline
        time.sleep(0.1)


def fill(client: Client, data_dir: Path, store: Path) -> None:
    """Create the VMs `render`, `checked` and `restoring` on node n1."""
    client.set_device_class(DeviceClassSpec(name="gpu", ids=("10de:2236",), tenants=("*",)))
    _create_vm(client, data_dir, "render", devices=("gpu",))
    record_verdicts(client, data_dir, store)
    stall_live_restore(client, data_dir, store)


def describe(client: Client) -> dict[str, Any]:
    """Return the resources that the earlier workloads do not list."""
    points = client.list_recovery_points("checked", timeout_seconds=600).points
    replies = {
        "device_classes": client.device_classes(),
        "devices": client.devices(),
        "backup_points": [point for point in points if point.store],
    }
    encoded: dict[str, Any] = json.loads(msgspec.json.encode(replies))
    return encoded


def main(command: str, endpoint: str, *directories: str) -> None:
    """Run one of the commands."""
    with Client(endpoint) as client:
        if command == "fill":
            fill(client, *map(Path, directories))
        else:
            json.dump(describe(client), sys.stdout, indent=1, sort_keys=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
