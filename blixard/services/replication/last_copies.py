"""Prevents discarding a node's VM replicas unless the original disks are known to exist."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.services.base.node_context import Core
from blixard.services.replication.failover import lost_disks
from blixard.state.cluster import ClusterState
from blixard.state.nodes import removal as losses
from blixard.state.replication.last_copies import has_equal_replica, last_copies, replicated_on

CHECKS_AT_ONCE = 16


async def check_before_removal(core: Core, node: str) -> None:
    """Check the original disks of each VM whose only current replica is on `node`.

    The VM's node is queried because the state does not show every loss: a guest keeps running with
    a deleted file, and nothing opens the disks of a stopped VM.

    :raises BlixardError: FAILED_PRECONDITION if a replica may be the last copy.
    """
    state, slots = core.state, asyncio.Semaphore(CHECKS_AT_ONCE)
    doubts = last_copies(state, node)
    unreachable: dict[str, str] = {}

    async def check(vm: VmRecord) -> None:
        async with slots:
            try:
                reason = unreachable.get(vm.node) or await lost_disks(core, vm)
            except BlixardError as error:
                reason = f"the VM's disks could not be checked: {error.message}"
                if error.code is Code.UNAVAILABLE:  # do not wait for that node once per VM
                    unreachable[vm.node] = reason
        if reason:
            doubts[vm.name] = reason

    vms = (vm for vm in replicated_on(state, node) if not has_equal_replica(state, vm, node))
    await asyncio.gather(*(check(vm) for vm in vms if vm.name not in doubts))
    _refuse(state, node, doubts)


def check_before_leaving(state: ClusterState, node: str) -> None:
    """Check that the node can leave its cluster, which deletes its replicas.

    A node that has applied its own removal has no replicas in its state. Any other node cannot tell
    whether the cluster checked them, or whether the cluster still exists.

    :raises BlixardError: FAILED_PRECONDITION if the node stores a complete replica.
    """
    vms = replicated_on(state, node)
    doubts = {vm.name: f"the VM's disks on node {vm.node} cannot be checked" for vm in vms}
    _refuse(state, node, doubts)


def _refuse(state: ClusterState, node: str, doubts: Mapping[str, str]) -> None:
    """Raise if there are doubts, naming everything that `data_lost` would discard."""
    if doubts:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{node} has {losses.described(state, node, doubts)}. First repair each of these VMs "
            "or fail it over with 'blixard vm recover', or confirm the data loss with data_lost",
            field="data_lost",
        )
