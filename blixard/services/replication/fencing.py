"""Checks an operator's statement that a host is off against what the cluster observes.

The statement is the request's `host_is_off` field. It fences the host: the cluster then assumes
that no guest runs there, and lets the host's VMs start on other nodes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import NamedTuple

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.replicated.records import VmRecord
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason, unreachable_since

UNREACHABLE_WAIT_SECONDS = 45.0
"""How long to wait for the leader to record that a node does not answer."""


class Fence(NamedTuple):
    """The outage of a node that an operator's `host_is_off` refers to.

    If the node comes back and fails again, the statement does not cover the second outage.
    """

    node: str
    unreachable_since_ms: int

    def check(self, state: ClusterState, vm: VmRecord) -> None:
        """Raise if the VM is on another node now, or the node's outage has ended meanwhile."""
        if (vm.node, unreachable_since(state, vm.node)) != self:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"since the restore began, node {self.node} has been reachable or VM {vm.name} "
                "has left it: check the VM and its host again",
                field="host_is_off",
            )


async def fence_for_restore(ctx: CallContext, request: r.RestoreVmRequest) -> Fence | None:
    """Return the fence for a restore that replaces a VM whose host is off.

    Return None for any other restore.

    :raises BlixardError: if the VM's node is unreachable and `host_is_off` is not set, or if
        `host_is_off` is set and the node is reachable.
    """
    node_ctx = ctx.node_ctx
    if request.host_is_off and not request.replace:
        raise invalid(
            "host_is_off", "requires replace: host_is_off refers to the host of the VM to replace"
        )
    if request.from_node and not request.host_is_off:
        raise invalid("from_node", "requires host_is_off: from_node names the host that is off")
    vm = node_ctx.state.vm(request.new_name or request.name) if request.replace else None
    if vm is None:
        return None
    if not request.host_is_off:
        if vm.node != node_ctx.node and (outage := unreachable_reason(node_ctx.state, vm.node)):
            raise fencing_required_error(outage, vm.name)
        return None
    if request.from_node not in {"", vm.node}:
        message = f"VM {vm.name} is on node {vm.node}, not on {request.from_node}"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="from_node")
    if await is_reachable(node_ctx, vm.node):
        message = (
            f"node {vm.node} is reachable, so its host is not off: replace VM {vm.name} on that "
            "node"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="host_is_off")
    await wait_until_unreachable(
        node_ctx, vm.node, f"node {vm.node} is unreachable from {node_ctx.node}"
    )
    return Fence(vm.node, unreachable_since(node_ctx.state, vm.node))


async def is_reachable(node_ctx: NodeContext, node: str) -> bool:
    """Return whether a node is reachable now.

    This function sends the node a health check, because the cluster state records an outage only
    after a delay.
    """
    if node == node_ctx.node:
        return True
    if unreachable_reason(node_ctx.state, node):
        return False
    try:
        await node_ctx.call_peer(node, r.HealthCheckRequest())
    except BlixardError:
        return False
    return True


def fencing_required_error(observation: str, vm_name: str) -> BlixardError:
    """Return the error for a missing `host_is_off`.

    :param observation: describes the node's outage; the error message starts with this text.
    """
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{observation}, and VM {vm_name} may still be running there: make sure that the host is "
        "powered off, and confirm that with host_is_off",
        field="host_is_off",
        reason=Reason.FENCING_REQUIRED,
    )


async def wait_until_unreachable(node_ctx: NodeContext, node: str, observation: str) -> None:
    """Wait until the state records the node as unreachable, which `host_is_off` requires.

    :param observation: what was observed of the node, for the error message.
    :raises BlixardError: FAILED_PRECONDITION if the leader still reaches the node.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(UNREACHABLE_WAIT_SECONDS):
            async for _ in node_ctx.consensus.watch():
                if unreachable_reason(node_ctx.state, node):
                    return
    message = f"{observation}, but the cluster can still reach the node: its host is not off"
    raise BlixardError(Code.FAILED_PRECONDITION, message, field="host_is_off")
