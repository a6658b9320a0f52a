"""A program written for the API of version 0.16.0.

    work_0_16.py fill ENDPOINT [RETENTION_SECONDS]    deleted and protected VMs; load balancing
    work_0_16.py look ENDPOINT                        print the resources as JSON

Like work.py, it runs with the package that PYTHONPATH names. It needs the image of `work.py fill`.
"""

from __future__ import annotations

import json
import sys
from typing import Any

import msgspec

from blixard.client.blocking import Client
from blixard.model.placement import BalanceMode, PlacementRules
from blixard.model.vm import Power, VmSpec, WaitCondition


def fill(client: Client, retention_seconds: int) -> None:
    """Create the VMs `deleted`, `undeleted` and `protected` on node n1."""
    client.set_vm_retention(retention_seconds)
    client.set_placement_rules(PlacementRules(balance_mode=BalanceMode.RECOMMEND), ["balance_mode"])
    for name in ("protected", "deleted", "undeleted"):
        is_protected = name == "protected"
        spec = VmSpec(name=name, image="base:1", memory_mib=64, deletion_protection=is_protected)
        client.create_vm(spec, power=Power.RUNNING, on_node="n1")
        client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
        if not is_protected:
            client.delete_vm(name, force=True)
            client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=600.0)
    client.undelete_vm("undeleted")
    client.start_vm("undeleted")
    client.wait_vm("undeleted", [WaitCondition.RUNNING], timeout_seconds=600.0)


def describe(client: Client) -> dict[str, Any]:
    """Return the resources that work.py and work_0_13.py do not list."""
    replies = {
        "retention": client.vm_retention(),
        "deleted_vms": client.deleted_vms(),
        "rules": client.placement_rules().rules,
    }
    encoded: dict[str, Any] = json.loads(msgspec.json.encode(replies))
    return encoded


def main(command: str, endpoint: str, retention_seconds: str = "86400") -> None:
    """Run one of the commands."""
    with Client(endpoint) as client:
        if command == "fill":
            fill(client, int(retention_seconds))
        else:
            json.dump(describe(client), sys.stdout, indent=1, sort_keys=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
