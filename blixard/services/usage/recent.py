"""Serves and gathers the usage of the last minutes, from which load balancing plans."""

from __future__ import annotations

from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.scheduler.drain.load import ClusterLoad, build_cluster_load
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.usage.gathering import Gatherer
from blixard.usage.rates import newest_sample_ms
from blixard.usage.recent import summarize


async def get_recent_usage(
    ctx: CallContext, request: r.GetRecentUsageRequest
) -> r.GetRecentUsageReply:
    """Return the recent usage of this node's host and VMs."""
    return await _local_usage(ctx.node_ctx, request.end_ms)


async def gather_cluster_load(node_ctx: NodeContext) -> ClusterLoad:
    """Return the load of all nodes that respond.

    This node chooses the period, so the stale samples of another node fall outside of it.
    """
    now_ms = node_ctx.now_ms()
    request = r.GetRecentUsageRequest(end_ms=newest_sample_ms(now_ms))
    replies = await Gatherer().ask_peers(node_ctx, dict.fromkeys(node_ctx.state.nodes, request))
    replies[node_ctx.node] = await _local_usage(node_ctx, request.end_ms)
    state = node_ctx.state
    answered = {node: reply for node, reply in replies.items() if reply is not None}
    age_ms = node_ctx.clocks.age_ms(state.age_ms)
    return await in_thread(
        partial(build_cluster_load, state, answered, now_ms=now_ms, age_ms=age_ms)
    )


async def _local_usage(node_ctx: NodeContext, end_ms: int) -> r.GetRecentUsageReply:
    return await in_thread(partial(summarize, tuple(node_ctx.usage.recent), end_ms))
