"""Tells the faults of a drill's host from the faults of its backup.

A failed drill lowers a backup's rank, so that restores and retention prefer an older backup. These
checks raise `BlixardError`, which ends the drill without a result.
"""

from __future__ import annotations

import asyncio

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.faults import vm_fault
from blixard.services.base.node_context import NodeContext
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction
from blixard.state.liveness import unreachable_reason

START_SECONDS = 300.0
"""How long a node may take to start a drill's guest. The drill's timeout begins afterwards."""


async def wait_for_start(node_ctx: NodeContext, name: str) -> None:
    """Wait until the node has started the temporary VM, or has given up."""
    try:
        async with asyncio.timeout(START_SECONDS):
            async for _ in node_ctx.consensus.watch():
                if _temporary_vm(node_ctx, name).settled:
                    return
    except TimeoutError as error:
        vm = _temporary_vm(node_ctx, name)
        raise _no_result(vm.report.message or f"node {vm.node} did not start the guest") from error


async def check_host(node_ctx: NodeContext, name: str) -> None:
    """Raise if the host can explain why the guest has failed a check."""
    state, vm = node_ctx.state, _temporary_vm(node_ctx, name)
    if cause := (
        node_activities.blocker(state, vm.node, NodeAction.DRILL)
        or unreachable_reason(state, vm.node)
        or vm_fault(state, vm)
    ):
        raise _no_result(cause)
    observed = await node_ctx.hypervisor().observe(vm.uuid)
    if observed is not None and observed.has_disk_error:
        raise _no_result(f"the host's storage has paused the guest ({observed.reason})")
    if observed is not None and observed.agent_connected and vm.report.agent_connected is not True:
        raise _no_result(f"node {vm.node} could not report the guest's state in time")


def _temporary_vm(node_ctx: NodeContext, name: str) -> VmRecord:
    if (vm := node_ctx.state.vm(name)) is None or vm.deleting:
        raise BlixardError(Code.NOT_FOUND, f"the temporary VM {name} was deleted")
    return vm


def _no_result(cause: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"the drill has no result: {cause}")
