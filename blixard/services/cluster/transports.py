"""Implements GetTransportStatus, which reports how this node calls the other nodes."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.services.base.context import CallContext
from blixard.services.cluster.members import check_local_node


async def get_transport_status(
    ctx: CallContext, request: r.GetTransportStatusRequest
) -> r.TransportStatusReply:
    """Return the settings, circuit breaker states and statistics of each transport."""
    check_local_node(ctx.node_ctx, request.name)
    return ctx.node_ctx.cluster_ports.peers.transport_status()
