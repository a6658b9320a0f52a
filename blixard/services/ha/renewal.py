"""Implements RenewLease. A node that cannot reach the leader renews through another node."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.ha import RenewLease
from blixard.services.base.context import CallContext


async def renew_lease(ctx: CallContext, request: r.RenewLeaseRequest) -> r.RenewLeaseReply:
    """Commit a renewal of the calling node's lease.

    If a node's lease expires, the node's highly available VMs can fail over to other nodes.
    """
    node = ctx.call.entry_node
    if node not in ctx.node_ctx.state.nodes:
        raise BlixardError(Code.PERMISSION_DENIED, "only nodes of the cluster can renew a lease")
    await ctx.commit_preliminary(
        RenewLease(
            node=node,
            sent_at_ms=request.sent_at_ms,
            lease_ms=request.lease_ms,
            guard=request.guard,
            watchdog_ms=request.watchdog_ms,
            turn=request.turn,
        )
    )
    return r.RenewLeaseReply()
