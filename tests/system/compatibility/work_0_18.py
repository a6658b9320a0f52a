"""A program written for the API of version 0.18.0.

    work_0_18.py fill ENDPOINT DATA_DIR    a rebuilt VM; the maintenance lock
    work_0_18.py trash ENDPOINT DATA_DIR   a volume in the trash; only up to version 0.19.0
    work_0_18.py look ENDPOINT             print the resources as JSON

Like work.py, it runs with the package that PYTHONPATH names. It needs the image of `work.py fill`
and an initialized store.
"""

from __future__ import annotations

import json
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from blixard.client.blocking import Client
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.governing import Amounts, ExtraAmounts
from blixard.model.hardware import Video
from blixard.model.network import NetworkSpec
from blixard.model.vm import CloudInitSeed, NicSpec, Power, VmSpec, WaitCondition

WRITTEN = (2**16, b"written by version 0.18.0")
"""The offset and the data of the write to the former root disk and to the volume in the trash."""
LOCK_OWNER = "alice"


def _poll(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 300
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def _create_vm(client: Client, name: str, tenant: str = "", **options: Any) -> str:
    spec = VmSpec(name=name, image="base:1", memory_mib=64, disk_mib=16, **options)
    vm = client.create_vm(spec, power=Power.STOPPED, on_node="n1", tenant=tenant)
    client.wait_vm(name, [WaitCondition.STOPPED], timeout_seconds=600.0)
    return vm.uuid


def rebuild_vm(client: Client, data: Layout) -> None:
    """Create the VM `rebuilt`, whose former root disk is an old disk."""
    uuid = _create_vm(client, "rebuilt", video=Video.NONE, cloud_init_seed=CloudInitSeed.AUTO)
    content.write(data.vm(uuid).disk, *WRITTEN)
    with tempfile.TemporaryDirectory() as directory:
        image = Path(directory, "golden.raw")
        image.write_bytes(b"gold" * 2**14)
        client.upload_image(image, "golden", "1")
    client.rebuild_vm("rebuilt", "golden:1")
    client.start_vm("rebuilt")
    client.wait_vm("rebuilt", [WaitCondition.RUNNING], timeout_seconds=600.0)


def transfer_vm(client: Client) -> None:
    """Create the VM `transferred`, which has taken its backup along to the tenant `sales`."""
    _create_vm(client, "transferred", "support")
    client.backup_vm("transferred")
    client.set_quota("sales", Amounts(), extra_limits=ExtraAmounts(64, 128, 1))
    client.update_vm(VmSpec(name="transferred"), new_tenant="sales", backups_from="support")


def trash_volume(client: Client, data: Layout) -> None:
    """Put the volume `trashed` into the trash. A description of another cluster protects it."""
    uuid = client.create_volume("trashed", 1).uuid
    client.volume("trashed", wait_seconds=600.0)
    content.write(data.volume(uuid), *WRITTEN)
    description = data.description(f"volume-{uuid}")
    description.write_text(json.dumps(json.loads(description.read_text()) | {"cluster_id": "c"}))
    client.delete_volume("trashed")
    _poll(client.trash)
    client.add_to_trash(client.trash()[0].id)
    _poll(lambda: "trashed" not in {volume.name for volume in client.volumes()})


def fill(client: Client, data: Layout) -> None:
    """Create the resources on node n1."""
    rebuild_vm(client, data)
    transfer_vm(client)
    client.set_network(NetworkSpec(name="lan", bridge="br0", vlan=30))
    nic = NicSpec(network="lan", static_addresses=("192.0.2.5/24",), gateways=("192.0.2.1",))
    _create_vm(client, "addressed", nics=(nic,))
    client.acquire_maintenance_lock(LOCK_OWNER, reason="firmware update")


def describe(client: Client) -> dict[str, Any]:
    """Return the resources that the earlier workloads do not list."""
    replies = {
        "old_disks": client.old_disks("rebuilt"),
        "lock": client.maintenance_lock().lock,
        "owned": client.tenant("sales").resources,
    }
    encoded: dict[str, Any] = json.loads(msgspec.json.encode(replies))
    return encoded


def main(command: str, endpoint: str, data_dir: str = "") -> None:
    """Run one of the commands."""
    with Client(endpoint) as client:
        if command == "fill":
            fill(client, Layout(Path(data_dir)))
        elif command == "trash":
            trash_volume(client, Layout(Path(data_dir)))
        else:
            json.dump(describe(client), sys.stdout, indent=1, sort_keys=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
