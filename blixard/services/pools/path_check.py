"""Checks a pool's path on its nodes for a dry run, before the nodes know the pool."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from threading import BoundedSemaphore

from msgspec.structs import replace

from blixard.aiokit.abandonable import run_abandonable
from blixard.hypervisor.host import pools as pool_files
from blixard.model import requests as r
from blixard.model.pool import Pool, PoolMount, PoolSpec
from blixard.services.base.context import CallContext
from blixard.services.usage.gathering import PEER_TIMEOUT_SECONDS, Gatherer
from blixard.state.pools.disks import NOT_EXAMINED

CHECK_SECONDS = PEER_TIMEOUT_SECONDS - 1
_THREADS = BoundedSemaphore(16)
"""A check on a hung mount cannot be interrupted, so repeated dry runs would pile up threads."""


async def check_pool_path(
    ctx: CallContext, request: r.CheckPoolPathRequest
) -> r.CheckPoolPathReply:
    """Check a path on this node."""
    try:
        async with asyncio.timeout(CHECK_SECONDS):
            check = partial(_check, request)
            problem = await run_abandonable(check, undo=lambda _: None, name="pool path")
    except TimeoutError:
        problem = f"{request.path} does not respond"
    return r.CheckPoolPathReply(problem=problem)


async def with_checked_paths(ctx: CallContext, pool: Pool, old: PoolSpec | None) -> Pool:
    """Add the results of the nodes that have no report for the planned definition.

    A node that does not reply keeps its entry.
    """
    spec, own_name = pool.spec, ctx.node_ctx.node
    is_relaxed = old is not None and spec.plain_directory and not old.plain_directory
    request = r.CheckPoolPathRequest(path=spec.path, plain_directory=spec.plain_directory)
    requests = {
        node.node: request
        for node in pool.nodes
        if node.problem == NOT_EXAMINED or (node.problem and is_relaxed)
    }
    # A new Gatherer has no cached replies, which would hide a mount that was just repaired.
    replies = await Gatherer().ask_peers(ctx.node_ctx, requests)
    if own_name in requests:
        replies[own_name] = await check_pool_path(ctx, request)
    nodes = (
        replace(node, problem=reply.problem) if (reply := replies.get(node.node)) else node
        for node in pool.nodes
    )
    return replace(pool, nodes=tuple(nodes))


def _check(request: r.CheckPoolPathRequest) -> str:
    if not _THREADS.acquire(blocking=False):
        return NOT_EXAMINED
    try:
        return pool_files.path_problem(Path(request.path), plain_directory=request.plain_directory)
    except OSError as error:
        return pool_files.describe_error(request.path, error, PoolMount())
    finally:
        _THREADS.release()
