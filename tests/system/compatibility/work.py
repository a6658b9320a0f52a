"""A program written for the Python client of version 0.5.0.

    work.py fill ENDPOINT DIRECTORY    create one resource of each kind; files go to DIRECTORY
    work.py look ENDPOINT              print the resources as JSON

It runs with the package that PYTHONPATH names, and uses only the API of 0.5.0. With an old client
it shows that the protocol is compatible. With the current client it shows that old programs need no
change.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import msgspec

from blixard.client.blocking import Client
from blixard.model.cluster import Role
from blixard.model.governing import Amounts
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition

USER_DATA = "#cloud-config\nhostname: kept\n"
POLICY = 'forbid (principal, action == Action::"VmService/ExecInVm", resource);'


def fill(client: Client, directory: Path) -> None:
    """Create one resource of each kind that the replicated state and the data directory hold."""
    base = directory / "base.raw"
    base.write_bytes(b"boot" * 2**14)
    client.upload_image(base, "base", "1", metadata={"os": "none"})
    client.create_volume("data", 16)
    client.volume("data", wait_seconds=600.0)
    web = VmSpec(
        name="web",
        image="base:1",
        user_data=USER_DATA,
        labels={"tier": "front"},
        disks=(DiskSpec(volume="data"),),
    )
    client.create_vm(web, power=Power.RUNNING)
    client.create_vm(VmSpec(name="off", image="base:1", vcpus=2), power=Power.STOPPED)
    client.wait_vm("web", [WaitCondition.RUNNING], timeout_seconds=600.0)
    client.wait_vm("off", [WaitCondition.STOPPED], timeout_seconds=600.0)
    client.create_snapshot("off", "first", description="before anything")
    client.wait_snapshot("off", "first", timeout_seconds=600.0)
    client.set_quota("acme", Amounts(vms=3))
    client.set_policy("night", POLICY)
    token = client.create_token("ci", Role.ADMIN)
    (directory / "token").write_text(token)
    for number in range(30):  # enough changes to make the log take a snapshot
        client.update_vm(VmSpec(name="off", description=f"change {number}"))


def describe(client: Client) -> dict[str, Any]:
    """Return everything that a client can read."""
    replies = {
        "vms": client.list_vms(),
        "images": client.images(),
        "volumes": client.volumes(),
        "tokens": client.tokens(),
        "snapshots": client.snapshots("off").snapshots,
        "quotas": client.quotas(),
        "policies": client.policies(),
        "audit": tuple(client.audit_events()),
        "audit_holds": client.verify_audit().whole,
    }
    encoded: dict[str, Any] = msgspec.to_builtins(replies, str_keys=True)
    return encoded


def main(command: str, endpoint: str, directory: str = "") -> None:
    """Run one of the commands."""
    with Client(endpoint) as client:
        if command == "fill":
            fill(client, Path(directory))
        else:
            json.dump(describe(client), sys.stdout, indent=1, sort_keys=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
