"""Creates deleted VMs on an in-process node."""

from __future__ import annotations

from typing import Any

from blixard.model.replicated.deleted_vms import SetVmRetention
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DesiredState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode


async def delete_and_retain(node: InProcessNode, name: str, seconds: int = 86_400) -> VmRecord:
    """Delete a VM with retention, turn retention off, and return the VM's former record."""
    await node.wait(name, WaitCondition.DEFINED)
    vm = node.vm(name)
    await node.propose(SetVmRetention(seconds=seconds))
    await node.apply(name, state=DesiredState.ABSENT)
    await node.propose(SetVmRetention(seconds=0))
    await node.wait(name, WaitCondition.ABSENT)
    return vm


async def create_deleted_vms(node: InProcessNode, *names: str, **fields: Any) -> list[VmRecord]:
    """Create and delete VMs of the image `tiny`, one after the other."""
    vms = []
    for name in names:
        await node.apply(name, image="tiny:1", **fields)
        vms.append(await delete_and_retain(node, name))
    return vms
