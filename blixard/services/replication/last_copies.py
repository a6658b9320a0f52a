"""Allows a node's VM replicas to be discarded only if the original disks are known to exist."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.services.base.node_context import NodeContext
from blixard.services.replication.disk_checks import lost_disks
from blixard.state.cluster import ClusterState
from blixard.state.nodes import removal
from blixard.state.replication.last_copies import (
    has_equal_replica,
    vms_replicated_on,
    vms_with_fallback_on,
    vms_with_last_replica_on,
)

CHECK_CONCURRENCY = 16


async def check_before_removal(node_ctx: NodeContext, node: str) -> None:
    """Check the original disks of each VM whose best replica or old disk is on `node`.

    The VM's node is queried because the state does not show every loss: a guest keeps running with
    a deleted file, and nothing opens the disks of a stopped VM.

    :raises BlixardError: FAILED_PRECONDITION if a replica may be the last copy.
    """
    state, slots = node_ctx.state, asyncio.Semaphore(CHECK_CONCURRENCY)
    doubts = vms_with_last_replica_on(state, node)
    unreachable: dict[str, str] = {}

    async def check(vm: VmRecord) -> None:
        async with slots:
            try:
                reason = unreachable.get(vm.node) or await lost_disks(node_ctx, vm)
            except BlixardError as error:
                reason = f"the VM's disks could not be checked: {error.message}"
                # Remember the failure, so that the node's other VMs do not each wait for a timeout.
                if error.code is Code.UNAVAILABLE:
                    unreachable[vm.node] = reason
        if reason:
            doubts[vm.name] = reason

    vms = [vm for vm in vms_replicated_on(state, node) if not has_equal_replica(state, vm, node)]
    vms += [vm for vm in vms_with_fallback_on(state, node) if vm not in vms]
    await asyncio.gather(*(check(vm) for vm in vms if vm.name not in doubts))
    _raise_if_in_doubt(state, node, doubts)


def check_before_leaving(state: ClusterState, node: str) -> None:
    """Check that the node can leave its cluster. Leaving deletes the node's replicas.

    Normally the cluster has already run `check_before_removal` and removed the node. If the node
    has applied that removal from the Raft log, its state lists no replicas, and this check passes.
    Otherwise the node cannot tell whether the original disks were checked, or even whether the
    cluster still exists.

    :raises BlixardError: FAILED_PRECONDITION if the node stores a complete replica.
    """
    vms = vms_replicated_on(state, node)
    doubts = {vm.name: f"the VM's disks on node {vm.node} cannot be checked" for vm in vms}
    _raise_if_in_doubt(state, node, doubts)


def _raise_if_in_doubt(state: ClusterState, node: str, doubts: Mapping[str, str]) -> None:
    """Raise if a replica may be the last copy, naming everything that would be lost.

    :param doubts: for each VM name, the reason why its original disks may not exist.
    """
    if doubts:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{node} has {removal.describe_data_loss(state, node, doubts)}. First repair each of "
            "these VMs "
            "or fail it over with 'blixard vm recover', or confirm the data loss with data_lost",
            field="data_lost",
        )
