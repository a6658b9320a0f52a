"""A program written for the API of version 0.13.0.

    work_0_13.py fill ENDPOINT DIRECTORY       pools in DIRECTORY, networks, a security group, a VM
    work_0_13.py back-up ENDPOINT DIRECTORY    write to that VM's disks, and back the VM up twice
    work_0_13.py protect ENDPOINT              with three voters: two HA VMs on node n2
    work_0_13.py sign-in ENDPOINT              print a sign-in link
    work_0_13.py look ENDPOINT                 print the resources as JSON

Like work.py, it runs with the package that PYTHONPATH names. It needs the image of `work.py fill`.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from blixard.client.blocking import Client
from blixard.hypervisor.fake import content
from blixard.model.cluster import Role
from blixard.model.ha import HaMode, HaState
from blixard.model.network import NetworkSpec
from blixard.model.pool import PoolSpec
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, NicSpec, Power, VmSpec, WaitCondition

POOLS = ("fast", "shared")
HA_VMS = ("ha-replicated", "ha-shared")
BLOCKS = {2**16: b"first" * 100, 5 * 2**16: b"second" * 100}
"""What is written to each disk, by offset."""


def _poll(holds: Callable[[], object]) -> None:
    """Wait for a condition. The tests' own helpers are not on an old version's path."""
    deadline = time.monotonic() + 300
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def pools_are_usable(client: Client) -> bool:
    """Return whether every node can use its pools."""
    return not any(node.problem for pool in client.pools() for node in pool.nodes)


def pool_disks(client: Client, directory: Path, name: str) -> list[Path]:
    """Return the files of a VM whose disks are all in the pools below a directory."""
    vm = client.vm(name)
    volumes = (f"volumes/{client.volume(disk.volume).uuid}.qcow2" for disk in vm.spec.disks)
    return [next(directory.glob(f"*/*/{path}")) for path in (f"vms/{vm.uuid}/root.qcow2", *volumes)]


def fill(client: Client, directory: str) -> None:
    """Create the VM `app`, which uses one resource of each kind."""
    for name, options in (
        ("fast", {"nodes": ("n1",)}),
        ("shared", {"shared": True, "quotas_mib": {"acme": 512}}),
    ):
        path = f"{directory}/{name}"
        client.set_pool(PoolSpec(name=name, path=path, plain_directory=True, **options))
    client.set_network(NetworkSpec(name="backend", subnet="10.20.0.0/24", mtu=1400))
    client.set_network(NetworkSpec(name="dmz", bridge="br0", vlan=20, tenant="acme"))
    group = SecurityGroupSpec(
        name="app",
        description="application servers",
        ingress=(
            SecurityRule(protocol="tcp", ports="8000-8080", label="tier=front"),
            SecurityRule(protocol="tcp", ports="22", address="10.0.0.0/24"),
            SecurityRule(protocol="icmp"),
        ),
        egress=(SecurityRule(protocol="udp", ports="53"),),
    )
    client.set_security_group(group)
    _poll(lambda: pools_are_usable(client))
    client.create_volume("files", 16, pool="shared")
    spec = VmSpec(
        name="app",
        image="base:1",
        memory_mib=64,
        disk_mib=16,
        disks=(DiskSpec(volume="files"),),
        nics=(NicSpec(network="backend"),),
        security_groups=("app",),
        disk_limit_iops=500,
    )
    client.create_vm(spec, power=Power.RUNNING, on_node="n1")
    client.wait_vm("app", [WaitCondition.RUNNING], timeout_seconds=600.0)
    client.update_vm(VmSpec(name="app", pool="fast"))
    _poll(lambda: client.vm("app").status.pool == "fast")
    client.wait_vm("app", [WaitCondition.RUNNING], timeout_seconds=600.0)


def back_up(client: Client, directory: str) -> None:
    """Take a full and an incremental backup of `app`."""
    client.init_vm_backup_store()
    for offset, data in BLOCKS.items():
        for disk in pool_disks(client, Path(directory), "app"):
            content.write(disk, offset, data)
        client.backup_vm("app")


def are_protected(client: Client) -> bool:
    """Return whether both HA VMs would fail over."""
    return [vm.state for vm in client.ha_status().vms] == [HaState.PROTECTED] * len(HA_VMS)


def protect(client: Client) -> None:
    """Create a VM that fails over to a replica, and a VM that fails over on the shared pool."""
    _poll(lambda: pools_are_usable(client))
    _poll(lambda: not any(node.message for node in client.ha_status().nodes))
    replicated = {"protect": Protect(copies=2, every_seconds=1), "max_loss_seconds": 3600}
    for name, options in zip(HA_VMS, (replicated, {"pool": "shared"}), strict=True):
        spec = VmSpec(
            name=name, image="base:1", memory_mib=64, disk_mib=16, ha=HaMode.RESTART, **options
        )
        client.create_vm(spec, power=Power.RUNNING, on_node="n2")
        client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
    _poll(lambda: are_protected(client))


def sign_in(client: Client) -> None:
    """Print a link for a viewer of the tenant acme."""
    print(client.create_sign_in_link(role=Role.VIEWER, tenants=["acme"]).url)


def describe(client: Client) -> dict[str, Any]:
    """Return the resources, without the values that depend on the host or on the time."""
    ha = client.ha_status()
    replies = {
        "pools": [(pool.spec, pool.disks, pool.used_mib) for pool in client.pools()],
        "networks": client.networks(),
        "security_groups": client.security_groups(),
        "sessions": client.sessions(),
        "backups": client.vm_backups(),
        "ha": (ha.armed, [(vm.name, vm.node, vm.armed, vm.max_loss_seconds) for vm in ha.vms]),
    }
    encoded: dict[str, Any] = json.loads(msgspec.json.encode(replies))
    return encoded


def main(command: str, endpoint: str, *more: str) -> None:
    """Run one of the commands."""
    commands: dict[str, Callable[..., None]] = {
        "fill": fill,
        "back-up": back_up,
        "protect": protect,
        "sign-in": sign_in,
        "look": lambda client: json.dump(describe(client), sys.stdout, indent=1, sort_keys=True),
    }
    with Client(endpoint) as client:
        commands[command](client, *more)


if __name__ == "__main__":
    main(*sys.argv[1:])
