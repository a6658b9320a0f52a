"""Implements NodeService/StartVmAlone, which starts a VM on its node without quorum."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.records import VmRecord
from blixard.services.audit.service import record_start_without_quorum
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.cluster.reachability import membership_refusal
from blixard.services.views import records as views
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cpus import requirements as cpus
from blixard.state.devices import requirements as devices
from blixard.state.pools.disks import has_shared_disk

QUORUM_TIMEOUT_SECONDS = 5.0
"""How long to probe for a quorum. StartVmAlone is allowed only if no quorum responds."""


async def start_vm_alone(ctx: CallContext, request: r.StartVmAloneRequest) -> r.VmReply:
    """Start the VM on this node. The caller accepts the risk that it also runs elsewhere."""
    node_ctx = ctx.node_ctx
    vm = node_ctx.vm(request.name)
    if blocker := _start_blocker(node_ctx, vm):
        raise BlixardError(Code.FAILED_PRECONDITION, blocker, field="name")
    if vm.is_armed:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} is armed for high availability, so the other nodes may have started it "
            "elsewhere: restore the quorum, or if the other nodes are lost for good, run "
            "'blixardd --recover', which disarms all VMs",
            field="name",
            reason=Reason.GUEST_FENCED,
        )
    has_quorum, refusal = await asyncio.gather(_has_quorum(node_ctx), membership_refusal(node_ctx))
    if has_quorum:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the cluster has quorum: start {vm.name} normally",
            field="name",
        )
    if refusal:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"node {node_ctx.node} was replaced or removed, so VM {vm.name} may run elsewhere "
            f"({refusal})",
            field="name",
        )
    record_start_without_quorum(node_ctx, ctx.call, vm)
    await in_thread(node_ctx.audit.flush)
    now = datetime.fromtimestamp(node_ctx.now_ms() / 1000, UTC)
    caller = ctx.call.principal.describe()
    await node_ctx.guest_ports().starts_without_quorum.start_vm(
        vm, f"started without the cluster by {caller} at {now:%Y-%m-%d %H:%M:%S}Z"
    )
    return r.VmReply(vm=views.vm(vm, node_ctx.state))


def _start_blocker(node_ctx: NodeContext, vm: VmRecord) -> str:
    if vm.node != node_ctx.node:
        return f"VM {vm.name} is on {vm.node}: only that node can start it without quorum"
    if reason := vm_activities.blocker(node_ctx.state, vm, Action.START_WITHOUT_QUORUM):
        return reason
    if has_shared_disk(node_ctx.state, vm):
        return (
            f"VM {vm.name} has a disk on a shared pool, which another node may be writing: restore "
            "the quorum, or if the other nodes are lost for good, run 'blixardd --recover'"
        )
    return devices.start_blocker(vm) or cpus.start_blocker(vm)


async def _has_quorum(node_ctx: NodeContext) -> bool:
    """Return whether the cluster has quorum."""
    try:
        async with asyncio.timeout(QUORUM_TIMEOUT_SECONDS):
            await node_ctx.consensus.read_index()
    except (TimeoutError, BlixardError):
        return False
    return True
