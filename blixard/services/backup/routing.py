"""Chooses the node that runs a backup call, and follows a VM that migrates during a backup."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.services.base.call import Call
from blixard.services.base.node_context import NodeContext
from blixard.services.replication.fencing import is_reachable
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason

RETRY_SECONDS = 0.2
ATTEMPTS_MAX = 25


def store_node(state: ClusterState, local_node: str, request: Any) -> str:
    """Return the node that opens the backup store for a request.

    The default is the VM's node, because other nodes may not have access to the same store.
    """
    if isinstance(request, r.RestoreVmRequest) and request.replace:
        old = state.vm(request.new_name or request.name)
        if old is not None and request.host_is_off:
            return request.node if request.node in state.nodes else local_node
        if old is not None and not unreachable_reason(state, old.node):
            return old.node
        # If the VM's node is unreachable, the call runs on the node chosen below. That node returns
        # an error that suggests host_is_off.
    if request.node:
        requested_node: str = request.node
        return requested_node if requested_node in state.nodes else local_node
    vm = state.vm(request.name)
    return local_node if vm is None or unreachable_reason(state, vm.node) else vm.node


async def should_open_store_locally(node_ctx: NodeContext, call: Call, node: str) -> bool:
    """Return whether `node` has just failed, so that this node should open the store instead.

    `store_node` has chosen `node` from the cluster state, which records an outage only after a
    delay. This function therefore probes `node`. The result is always False if the caller named the
    node, or if a VM is replaced in place.
    """
    request: Any = call.request
    if call.entry_node or request.node or getattr(request, "replace", False):
        return False
    return not await is_reachable(node_ctx, node)


async def follow_migrations(
    call: Call, run_call: Callable[[Call], AsyncGenerator[Value, None]]
) -> AsyncGenerator[Value, None]:
    """Yield the items of BackupVm, repeating the call on the new node if the VM migrates.

    :param call: must already have a request ID, so that every node derives the same backup ID.
    """
    retries_left = 0
    while True:
        has_migrated = False
        try:
            async with aclosing(run_call(call)) as items:
                async for item in items:
                    has_migrated = isinstance(item, r.BackupVmProgress) and bool(item.moved_to)
                    yield item
        except BlixardError as error:
            # Retry only after a migration: its source node may be rebooting, and its target may not
            # be ready yet.
            if error.code is not Code.UNAVAILABLE or not retries_left:
                raise
            retries_left -= 1
            await asyncio.sleep(RETRY_SECONDS)
            continue
        if not has_migrated:
            return
        retries_left = ATTEMPTS_MAX
