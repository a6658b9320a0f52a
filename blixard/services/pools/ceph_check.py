"""Tests the connection settings of an RBD pool before the cluster stores them."""

from __future__ import annotations

from typing import cast

from blixard.hypervisor.ceph import probe
from blixard.hypervisor.ceph.connection import connection_to
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolRecord, PoolSpec
from blixard.services.base.context import CallContext
from blixard.state.liveness import unreachable_reason


async def check_ceph_pool(
    ctx: CallContext, request: r.CheckCephPoolRequest
) -> r.CheckCephPoolReply:
    """Connect to Ceph from this node."""
    connection = connection_to(request.spec, "", request.ceph_key)
    try:
        if connection.namespace or connection.is_secure:
            driver = ctx.node_ctx.hypervisor().drivers.of_network_pool(request.spec)
            await driver.prepare_host(request.spec)
        status = await probe.check_settings(connection)
    except BlixardError as error:
        return r.CheckCephPoolReply(problem=error.message)
    return r.CheckCephPoolReply(identity=status.identity)


async def require_usable(
    ctx: CallContext, spec: PoolSpec, key: str, old: PoolRecord | None
) -> None:
    """Test the settings on one of the pool's nodes, because other nodes may not reach Ceph.

    :raises BlixardError: FAILED_PRECONDITION with the cause and the remedy.
    """
    node_ctx, request = ctx.node_ctx, r.CheckCephPoolRequest(spec=spec, ceph_key=key)
    nodes = [
        node
        for node in sorted(node_ctx.state.nodes, key=lambda node: (node != node_ctx.node, node))
        if spec.includes(node) and not unreachable_reason(node_ctx.state, node)
    ]
    if not nodes:
        message = "none of the pool's nodes is reachable, so the connection cannot be tested"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="spec.nodes")
    if nodes[0] == node_ctx.node:
        reply = await check_ceph_pool(ctx, request)
    else:
        reply = cast("r.CheckCephPoolReply", await node_ctx.call_peer(nodes[0], request))
    problem = reply.problem
    if not problem and old is not None and old.ceph_identity not in {"", reply.identity}:
        problem = probe.other_pool_message(connection_to(spec, "", key))
    if problem:
        raise BlixardError(Code.FAILED_PRECONDITION, f"on node {nodes[0]}: {problem}")
