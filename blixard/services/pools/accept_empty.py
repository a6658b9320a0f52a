"""Implements AcceptEmptyPool, which puts a replaced drive or export into service."""

from __future__ import annotations

import msgspec

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.pool import PoolRecord
from blixard.model.replicated.pools import AcceptEmptyPool
from blixard.services.base.context import CallContext, Decision
from blixard.services.pools.service import pool_view, require_pool, wait_until_examined
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import problem_on
from blixard.state.vm.empty_pools import affected_disks, empty_nodes

_memo_decoder = msgspec.msgpack.Decoder(tuple[tuple[str, ...], tuple[str, ...]])


async def accept_empty_pool(
    ctx: CallContext, request: r.AcceptEmptyPoolRequest
) -> r.AcceptEmptyPoolReply:
    """Accept the empty storage, and wait for the nodes. A usable pool is not changed."""
    node_ctx = ctx.node_ctx

    def decide(state: ClusterState) -> Decision:
        pool = require_pool(ctx, state, request.name)
        if not any(problem_on(pool, node) for node in _selected_nodes(state, pool, request.node)):
            return Decision(body=None)
        node = "" if pool.spec.shared else request.node
        body = AcceptEmptyPool(name=request.name, id=pool.id, node=node)
        return Decision(body=body, memo=msgspec.msgpack.encode(_lost_names(state, pool, node)))

    if request.dry_run:
        decision = decide(node_ctx.state)
        ctx.dry_run(decision.body)
        memo = decision.memo
    elif (outcome := await ctx.commit(decide)) is None:
        memo = b""
    else:
        memo = outcome.memo
        await wait_until_examined(ctx, request.name, None)
    vms, volumes = _memo_decoder.decode(memo) if memo else ((), ())
    state = node_ctx.state
    pool = pool_view(ctx, state, require_pool(ctx, state, request.name))
    return r.AcceptEmptyPoolReply(pool=pool, changed=bool(memo), vms=vms, volumes=volumes)


def _selected_nodes(state: ClusterState, pool: PoolRecord, node: str) -> list[str]:
    name = pool.spec.name
    if not pool.spec.capabilities.files:
        message = f"pool {name} is not a directory pool: create a new pool, and restore the VMs"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="name")
    if node and not (node in state.nodes and pool.spec.includes(node)):
        raise BlixardError(Code.NOT_FOUND, f"pool {name} has no node {node}", field="node")
    if pool.spec.shared:
        return [other for other in pool.reports if not unreachable_reason(state, other)]
    if not node:
        raise invalid("node", f"missing: name the node whose drive of pool {name} was replaced")
    return [node]


def _lost_names(state: ClusterState, pool: PoolRecord, node: str) -> tuple[list[str], list[str]]:
    """Return the names of the VMs that lose a disk, and of the lost volumes."""
    reports = (pool.reports[each] for each in empty_nodes(state, pool) if node in {"", each})
    found = {uuid for report in reports for uuid in report.found_disks or ()}
    disks = [disk for disk in affected_disks(state, pool, node) if disk.ref.uuid not in found]
    volumes = [disk.name for disk in disks if disk.ref.volume]
    vms = {disk.name for disk in disks if not disk.ref.volume}
    vms.update(vm.name for vm in map(state.vm_by_volume, volumes) if vm)
    return sorted(vms), volumes
