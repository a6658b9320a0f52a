"""Allows replicas and old disks to be discarded only if the VM's own disks are known to exist."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.recovery_point import PointKind, RecoveryPoint
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DesiredState
from blixard.scheduler.plan import current_name
from blixard.scheduler.vm.update import DesiredVm
from blixard.services.base.node_context import NodeContext
from blixard.services.replication.disk_checks import lost_disks
from blixard.services.replication.recovery_points import check_deletion
from blixard.state.activities import vm_activities
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.nodes import removal
from blixard.state.replication.last_copies import (
    has_equal_replica,
    vms_replicated_on,
    vms_with_fallback_on,
    vms_with_last_replica_on,
)

CHECK_CONCURRENCY = 16


async def check_old_disk_deletion(node_ctx: NodeContext, key: str) -> None:
    """Refuse to delete an old disk that is the best copy of a VM without usable disks."""
    old_disk = node_ctx.state.old_disks.get(key)
    if old_disk is not None and (vm := node_ctx.state.vms.get(old_disk.vm)) is not None:
        await _check_deletion(node_ctx, vm, lambda point: point.id == key)


async def check_replication_change(node_ctx: NodeContext, desired: DesiredVm) -> None:
    """Refuse to turn replication off if a replica is the best copy of a VM without usable disks.

    The same holds for leaving a volume out of the replicas. Any lower number of replicas is safe,
    because the VM's node then keeps complete replicas first.
    """
    vm = node_ctx.state.vm(current_name(node_ctx.state, desired))
    if vm is None or not (vm.spec.protect.copies and vm.has_copy):
        return
    is_turned_off = "protect" in desired.given and not desired.spec.protect.copies
    replicated = {disk.volume for disk in vm.spec.disks if disk.is_replicated}
    excludes_volume = "disks" in desired.given and any(
        disk.volume in replicated and not disk.is_replicated for disk in desired.spec.disks
    )
    if (is_turned_off or excludes_volume) and desired.state is not DesiredState.ABSENT:
        await _check_deletion(node_ctx, vm, lambda point: point.kind is PointKind.REPLICA)


async def _check_deletion(
    node_ctx: NodeContext, vm: VmRecord, is_deleted: Callable[[RecoveryPoint], bool]
) -> None:
    """Skip the check for a VM that has crashed or is being verified, if its disks seem intact."""
    if not vm.deleting and await _may_lack_disks(node_ctx.unscoped(), vm):
        await check_deletion(node_ctx, vm, is_deleted)


async def _may_lack_disks(node_ctx: NodeContext, vm: VmRecord) -> bool:
    if vm_activities.has_partial_disks(node_ctx.state, vm):
        return True
    try:
        return vm.recovering or bool(await lost_disks(node_ctx, vm))
    except BlixardError:
        current = node_ctx.state.vms.get(vm.uuid, vm)  # A node checks only the newest revision.
        return current.revision == vm.revision or await _may_lack_disks(node_ctx, current)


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


def check_lost_node_has_no_vms(state: ClusterState, node: str) -> None:
    """Refuse to remove a lost node with the data of VMs, and advise their recovery.

    The rule of the log refuses too, but advises a deletion, which would discard the VMs' replicas.
    """
    is_lost = unreachable_since(state, node) or node not in state.members
    if (
        is_lost
        and state.vms_by_node.get(node)
        and (data := removal.describe_data_loss(state, node))
    ):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"only {node} has {data}. Bring the node back, or power off its host and fail over or "
            "restore each VM that you need: see 'blixard status' and "
            "docs/operations/recovery.md. Only then confirm that the data is lost",
            field="data_lost",
            reason=Reason.NODE_HAS_VMS,
        )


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
