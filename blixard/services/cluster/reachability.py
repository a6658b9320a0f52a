"""Probes the other nodes while there is no leader, to help tell a partition from an outage."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from blixard.model.cluster import Member, MemberState
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import HealthCheckRequest
from blixard.services.base.node_context import NodeContext

PROBE_TIMEOUT_SECONDS = 3.0
"""The probe timeout, short because the caller is diagnosing a current problem."""


async def with_probed_reachability(
    node_ctx: NodeContext, members: tuple[Member, ...]
) -> tuple[Member, ...]:
    """Return the members, marking those that do not respond to this node as unreachable."""

    async def probe(member: Member) -> Member:
        if member.name == node_ctx.node or await is_reachable(node_ctx, member.name):
            return member
        return replace(member, state=MemberState.UNREACHABLE)

    return tuple(await asyncio.gather(*map(probe, members)))


async def membership_refusal(node_ctx: NodeContext) -> str:
    """Return why another voter refuses this node, or ''.

    A node that was removed or replaced while it was off never gets the log entry that says so.
    """

    async def ask(node: str) -> str:
        try:
            async with asyncio.timeout(PROBE_TIMEOUT_SECONDS):
                await node_ctx.call_peer(node, HealthCheckRequest())
        except TimeoutError:
            pass
        except BlixardError as error:
            if error.code is Code.PERMISSION_DENIED:
                return f"node {node} refuses this node: {error.message}"
        return ""

    others = sorted({voter.name for voter in node_ctx.state.voters()} - {node_ctx.node})
    return next(filter(None, await asyncio.gather(*map(ask, others))), "")


async def is_reachable(node_ctx: NodeContext, node: str) -> bool:
    """Return whether another node answers a call now."""
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_SECONDS):
            await node_ctx.call_peer(node, HealthCheckRequest())
    except TimeoutError:
        return False
    except BlixardError as error:
        return error.code not in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
    return True
