"""Implements GetPowerProgress, with which nodes keep the start order across hosts."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.services.base.context import CallContext


async def get_power_progress(
    ctx: CallContext, request: r.GetPowerProgressRequest
) -> r.PowerProgress:
    """Return how far this node has started or stopped its guests."""
    return ctx.node_ctx.power_progress.own
