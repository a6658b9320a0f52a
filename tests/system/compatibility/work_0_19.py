"""A program written for the API of version 0.19.0.

    work_0_19.py fill ENDPOINT DATA_DIR POOLS    capture markers; a moved volume; an emptied pool
    work_0_19.py look ENDPOINT                   print the resources as JSON

Like work.py, it runs with the package that PYTHONPATH names. It needs the nodes n1 and n3, and the
resources of work_0_13.py. POOLS is the directory of that workload's pools.
"""

from __future__ import annotations

import json
import shutil
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from blixard.client.blocking import Client
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.pool import PoolSpec
from blixard.model.vm import DhcpIdentifier, NicSpec, Power, VmSpec, WaitCondition

WRITTEN = (2**16, b"written by version 0.19.0")
"""The offset and the data of the write to the VM `marked` and to the volume `moved`."""
_CLOUD_INIT_OUTPUT = (
    "util.py[WARNING]: Running module scripts-user failed\nCloud-init v. 24.1 finished at noon\n"
)


def _poll(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 300
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def _create_vm(client: Client, name: str, **options: Any) -> str:
    spec = VmSpec(name=name, image="base:1", memory_mib=64, disk_mib=16, **options)
    vm = client.create_vm(spec, power=Power.STOPPED, on_node="n1")
    client.wait_vm(name, [WaitCondition.STOPPED], timeout_seconds=600.0)
    return vm.uuid


def subjects_of(client: Client, kind: str) -> list[str]:
    """Return the subjects of the problems of one kind."""
    return sorted(each.subject for each in client.problems().problems if each.kind == kind)


def mark_disks(client: Client, data: Layout) -> None:
    """Back up the VMs `marked` and `rolled-back`. The latter's marker then goes back in time."""
    content.write(data.vm(_create_vm(client, "marked")).disk, *WRITTEN)
    client.backup_vm("marked")
    marker = data.capture_marker(f"vm-{_create_vm(client, 'rolled-back')}")
    client.backup_vm("rolled-back")
    older = marker.read_bytes()
    client.backup_vm("rolled-back")
    marker.write_bytes(older)
    with suppress(BlixardError):  # The attempt finds the rollback.
        client.backup_vm("rolled-back")
    _poll(lambda: subjects_of(client, "vm_rolled_back"))


def move_volume(client: Client, data: Layout) -> None:
    """Move the volume `moved` from node n1 to node n3 and back."""
    client.apply_volume("moved", size_mib=1, node="n1")
    content.write(data.volume(client.volume("moved", wait_seconds=600.0).uuid), *WRITTEN)
    for node in ("n3", "n1"):
        client.apply_volume("moved", node=node)
        assert client.volume("moved", wait_seconds=600.0, wait_for_move=True).node == node


def replace_drive(client: Client, pools: Path) -> None:
    """Empty the pool `replaced`, and accept the loss of its volume `lost`."""
    directory = pools / "replaced"
    directory.mkdir()
    path = str(Path(client.pool("fast").spec.path).with_name("replaced"))
    client.set_pool(PoolSpec(name="replaced", path=path, plain_directory=True, nodes=("n1",)))
    _poll(lambda: not client.pool("replaced").nodes[0].problem)
    client.apply_volume("lost", size_mib=1, pool="replaced", node="n1")
    client.volume("lost", wait_seconds=600.0)
    shutil.rmtree(next(directory.iterdir()))
    _poll(lambda: subjects_of(client, "pool_empty"))
    client.accept_empty_pool("replaced", node="n1")
    _poll(lambda: not client.pool("replaced").nodes[0].problem)


def finish_cloud_init(client: Client, data: Layout) -> None:
    """Start the VM `booted` in a pool. Only a saved result then tells that cloud-init failed."""
    log = data.vm(_create_vm(client, "booted", pool="fast", user_data="#!/bin/false")).console_log
    client.start_vm("booted")
    client.wait_vm("booted", [WaitCondition.RUNNING], timeout_seconds=600.0)
    with log.open("a") as console:
        console.write(_CLOUD_INIT_OUTPUT)
    with suppress(BlixardError):
        client.wait_vm("booted", [WaitCondition.CLOUD_INIT], timeout_seconds=600.0)
    client.create_snapshot("booted", "with-memory")
    client.wait_snapshot("booted", "with-memory", timeout_seconds=600.0)
    log.write_bytes(log.read_bytes().replace(b"finished", b"--------"))


def fill(client: Client, data: Layout, pools: Path) -> None:
    """Create the resources on node n1."""
    mark_disks(client, data)
    move_volume(client, data)
    finish_cloud_init(client, data)
    replace_drive(client, pools)
    nic = NicSpec(network="lan", static_addresses=("198.51.100.7/32",), gateways=("192.0.2.1",))
    _create_vm(client, "routed", nics=(nic,), dhcp_identifier=DhcpIdentifier.MAC)


def describe(client: Client) -> dict[str, Any]:
    """Return the resources that the earlier workloads do not list."""
    members = client.members().members
    replies = {
        "standby_addresses": {member.name: member.standby_addresses for member in members},
        "rolled_back": subjects_of(client, "vm_rolled_back"),
        "unused_data": sorted(entry.id for entry in client.unused_data(node="n1").entries),
        "snapshots": client.snapshots("booted").snapshots,
    }
    encoded: dict[str, Any] = json.loads(msgspec.json.encode(replies))
    return encoded


def main(command: str, endpoint: str, data_dir: str = "", pools: str = "") -> None:
    """Run one of the commands."""
    with Client(endpoint) as client:
        if command == "fill":
            fill(client, Layout(Path(data_dir)), Path(pools))
        else:
            json.dump(describe(client), sys.stdout, indent=1, sort_keys=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
