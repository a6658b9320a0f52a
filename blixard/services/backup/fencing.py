"""Checks an operator's statement that a host is off against what the cluster observes."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import NamedTuple

from blixard.model import requests as r
from blixard.model.command import INTEGRITY_LEVEL
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.record import VmRecord
from blixard.services.base.context import Request
from blixard.services.base.node_context import Core
from blixard.state.cluster import ClusterState
from blixard.state.liveness import silent_since, why_unknown

SILENCE_SECONDS = 45.0
"""How long to wait for the leader to record that a node does not answer."""


class Fence(NamedTuple):
    """The outage that an operator's `host_is_off` refers to. It does not cover a later one."""

    node: str
    silent_since_ms: int

    def check(self, state: ClusterState, vm: VmRecord) -> None:
        """Raise if the VM is on another node now, or its node has been reachable since."""
        if (vm.node, silent_since(state, vm.node)) != self:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"since the restore began, node {self.node} has been reachable or VM {vm.name} "
                "has left it: check the VM and its host again",
                field="host_is_off",
            )


async def fence_for_restore(ctx: Request, request: r.RestoreVmRequest) -> Fence | None:
    """Return the fence under which a restore replaces another node's VM; None if it does not.

    :raises BlixardError: if the request needs `host_is_off`, or the host is not off.
    """
    core = ctx.core
    if request.host_is_off and not request.replace:
        raise invalid(
            "host_is_off", "requires replace: host_is_off refers to the host of the VM to replace"
        )
    if request.from_node and not request.host_is_off:
        raise invalid("from_node", "requires host_is_off: from_node names the host that is off")
    vm = core.state.vm(request.new_name or request.name) if request.replace else None
    if vm is None:
        return None
    if not request.host_is_off:
        if vm.node != core.node and (silent := why_unknown(core.state, vm.node)):
            raise fencing_required(silent, vm.name)
        return None
    ctx.check_level(INTEGRITY_LEVEL)
    if request.from_node not in {"", vm.node}:
        why = f"VM {vm.name} is on node {vm.node}, not on {request.from_node}"
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="from_node")
    if await answers(core, vm.node):
        why = (
            f"node {vm.node} is reachable, so its host is not off: replace VM {vm.name} on that "
            "node"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="host_is_off")
    await wait_until_silent(core, vm.node, f"node {vm.node} is unreachable from {core.node}")
    return Fence(vm.node, silent_since(core.state, vm.node))


async def answers(core: Core, node: str) -> bool:
    """Return whether a node is reachable now. The state records an outage only after a delay."""
    if node == core.node:
        return True
    if why_unknown(core.state, node):
        return False
    try:
        await core.ask(node, r.HealthCheckRequest())
    except BlixardError:
        return False
    return True


def fencing_required(unreachable: str, vm_name: str) -> BlixardError:
    """Return the error for a missing `host_is_off`. :param unreachable: what was observed."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{unreachable}, and VM {vm_name} may still be running there: make sure that the host is "
        "powered off, and confirm that with host_is_off",
        field="host_is_off",
        reason=Reason.FENCING_REQUIRED,
    )


async def wait_until_silent(core: Core, node: str, unreachable: str) -> None:
    """Wait until the state records the node as unreachable, which `host_is_off` requires.

    :param unreachable: what was observed of the node, for the error message.
    :raises BlixardError: FAILED_PRECONDITION if the leader still reaches the node.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(SILENCE_SECONDS):
            async for _ in core.consensus.watch():
                if why_unknown(core.state, node):
                    return
    why = f"{unreachable}, but the cluster can still reach the node: its host is not off"
    raise BlixardError(Code.FAILED_PRECONDITION, why, field="host_is_off")
