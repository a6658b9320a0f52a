"""Implements GetTransportStatus, which reports how this node calls the other nodes."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.services.base.context import Request
from blixard.services.cluster.members import check_here


async def get_transport_status(
    ctx: Request, request: r.GetTransportStatusRequest
) -> r.TransportStatusReply:
    """Return the settings, circuit breaker states and statistics of each transport."""
    check_here(ctx.core, request.name)
    return ctx.core.cluster_ports.peers.transports()
