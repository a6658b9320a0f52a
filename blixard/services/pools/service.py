"""The handlers that create, change, delete and list storage pools."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

import msgspec
from msgspec.structs import asdict, replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.pool import (
    ANY_TENANT,
    CEPH_OPTIONS,
    Pool,
    PoolNode,
    PoolRecord,
    PoolReport,
    PoolSpec,
)
from blixard.model.replicated.pools import DropPool, PutPool
from blixard.model.replicated.secret import ceph_key_of
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.yaml_text import dump
from blixard.services.pools.ceph_check import require_usable
from blixard.services.pools.path_check import with_checked_paths
from blixard.services.validation import ceph
from blixard.services.validation.pools import FIELDS
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.nodes.restore_pause import refuse_in_rehearsal
from blixard.state.pools import disks, fencing
from blixard.state.pools.records import fixed_fields
from blixard.state.vm.empty_pools import empty_nodes

EXAMINE_SECONDS = 8.0
"""How long SetPool waits for the nodes to check the pool.

A node cannot use the pool before that check, so the wait lets the client use the pool at once.
"""


async def set_pool(ctx: CallContext, request: r.SetPoolRequest) -> r.PoolReply:
    """Create or change a pool. Setting the same definition again changes nothing."""
    name, secrets = request.spec.name, ctx.node_ctx.secrets
    if request.spec.shared or request.spec.is_rbd:
        refuse_in_rehearsal(ctx.node_ctx.state, "shared pools")
    if ctx.stored_outcome() is None:
        await _test_connection(ctx, request)

    def decide(state: ClusterState) -> Decision:
        old = state.pools.get(name)
        spec = _merged(request, PoolSpec(name=name) if old is None else old.spec)
        key = _new_key(ctx, request, spec, old)
        if old is None:
            body = PutPool(spec=spec, id=ctx.node_ctx.random(8).hex())
        elif old.spec != spec or key:
            body = PutPool(spec=spec, id=old.id, expect_revision=old.revision)
        else:
            return Decision(body=None)
        if key:
            body = replace(body, ceph_key=secrets.seal(key, ceph_key_of(body.id)))
        return Decision(body=body, memo=_diff(old, spec, has_new_key=bool(key)))

    return await _change(ctx, name, decide, dry_run=request.dry_run)


async def delete_pool(ctx: CallContext, request: r.DeletePoolRequest) -> r.PoolReply:
    """Delete a pool that holds no disk."""

    def decide(state: ClusterState) -> Decision:
        memo = _diff(require_pool(ctx, state, request.name), None)
        return Decision(body=DropPool(name=request.name), memo=memo)

    return await _change(ctx, request.name, decide, dry_run=request.dry_run)


async def get_pool(ctx: CallContext, request: r.GetPoolRequest) -> r.PoolReply:
    """Return a pool. Another tenant's pool is NOT_FOUND."""
    state = ctx.node_ctx.state
    return r.PoolReply(pool=pool_view(ctx, state, require_pool(ctx, state, request.name)))


async def list_pools(ctx: CallContext, request: r.ListPoolsRequest) -> r.ListPoolsReply:
    """List the pools that the caller may use, sorted by name."""
    state = ctx.node_ctx.state
    pools = (state.pools[name] for name in sorted(state.pools))
    return r.ListPoolsReply(
        pools=tuple(pool_view(ctx, state, pool) for pool in pools if _is_visible(ctx, pool))
    )


async def _change(
    ctx: CallContext, name: str, decide: Callable[[ClusterState], Decision], *, dry_run: bool
) -> r.PoolReply:
    old = ctx.node_ctx.state.pools.get(name)
    if dry_run:
        decision = decide(ctx.node_ctx.state)
        state, memo = ctx.dry_run(decision.body), decision.memo
    else:
        if (outcome := await ctx.commit(decide)) is not None:
            await wait_until_examined(ctx, name, old)
        state, memo = ctx.node_ctx.state, b"" if outcome is None else outcome.memo
    record = state.pools.get(name)
    before, after = msgspec.msgpack.decode(memo or _diff(record, record.spec if record else None))
    view = None if record is None else pool_view(ctx, state, record)
    if dry_run and view is not None and view.spec.capabilities.files:
        view = await with_checked_paths(ctx, view, old.spec if old else None)
    return r.PoolReply(pool=view, changed=bool(memo), before=before, after=after)


async def wait_until_examined(ctx: CallContext, name: str, old: PoolRecord | None) -> None:
    """Wait briefly for the reports of the pool's nodes. `old` is the pool before a change."""
    pending, new = {disks.NOT_EXAMINED, disks.NOT_VERIFIED}, ctx.node_ctx.state.pools.get(name)
    if old and new and new.spec.plain_directory and not old.spec.plain_directory:
        # This call turned on `plain_directory`, so the pool's path no longer has to be a mount
        # point. The nodes' existing problem reports predate that change, so wait for new reports.
        pending.update(report.problem for report in old.reports.values() if report.problem)
    with suppress(TimeoutError):
        async with asyncio.timeout(EXAMINE_SECONDS):
            async for _ in ctx.node_ctx.consensus.watch():
                state = ctx.node_ctx.state
                pool = state.pools.get(name)
                if pool is None:
                    return
                is_examined = pending.isdisjoint(node.problem for node in _nodes(state, pool))
                if is_examined and not fencing.is_test_pending(state, pool):
                    return


def _merged(request: r.SetPoolRequest, old: PoolSpec) -> PoolSpec:
    """Return the old definition with the requested fields, in its canonical form."""
    given = {field: getattr(request.spec, field) for field in request.update_mask or FIELDS}
    if not request.update_mask:
        # Omitting these fields must not turn secure mode off.
        given |= {field: given[field] or getattr(old, field) for field in CEPH_OPTIONS}
    spec = ceph.canonical_spec(replace(old, **given))
    if not (spec.path or spec.is_rbd):
        raise invalid("spec.path", "missing: name the pool's directory, such as /mnt/fast")
    quotas_mib = dict(sorted(spec.quotas_mib.items()))
    return replace(spec, nodes=tuple(sorted(set(spec.nodes))), quotas_mib=quotas_mib)


def _new_key(
    ctx: CallContext, request: r.SetPoolRequest, spec: PoolSpec, old: PoolRecord | None
) -> str:
    """Return the Ceph key in the request, or '' if the pool keeps its key."""
    if not spec.is_rbd:
        if request.ceph_key:
            raise invalid("ceph_key", "applies only to a pool with the driver rbd")
        return ""
    if not request.ceph_key:
        if old is None or (old.spec.is_rbd and old.spec.ceph_user != spec.ceph_user):
            raise invalid("ceph_key", "missing: required for a new RBD pool and for a new user")
        return ""
    key = ceph.parse_key(request.ceph_key, spec.ceph_user or "")
    stored = old.ceph_key if old else None
    return "" if stored and stored.fingerprint == ctx.node_ctx.secrets.fingerprint(key) else key


async def _test_connection(ctx: CallContext, request: r.SetPoolRequest) -> None:
    """Test the connection to Ceph if the request sets or changes it."""
    old = ctx.node_ctx.state.pools.get(request.spec.name)
    if old is not None and request.create_only:
        return
    spec = _merged(request, PoolSpec(name=request.spec.name) if old is None else old.spec)
    key = _new_key(ctx, request, spec, old)
    if not spec.is_rbd or (old is not None and _differ(old.spec, spec, fixed_fields(old.spec))):
        return  # The state's rule refuses a change of a fixed field.
    if old is not None and old.ceph_key and not key:
        if not _differ(old.spec, spec, ("ceph_monitors", *CEPH_OPTIONS)):
            return
        key = ctx.node_ctx.secrets.open(old.ceph_key, ceph_key_of(old.id))
    await require_usable(ctx, spec, key, old)


def _differ(old: PoolSpec, new: PoolSpec, fields: tuple[str, ...]) -> bool:
    return any(getattr(old, field) != getattr(new, field) for field in fields)


def _is_visible(ctx: CallContext, pool: PoolRecord) -> bool:
    tenants = ctx.call.principal.tenants
    return not tenants or any(map(pool.spec.admits, tenants))


def require_pool(ctx: CallContext, state: ClusterState, name: str) -> PoolRecord:
    """Return a pool that the caller may see, or raise NOT_FOUND."""
    pool = state.pools.get(name)
    if pool is None or not _is_visible(ctx, pool):
        raise BlixardError(Code.NOT_FOUND, f"there is no pool {name}", field="name")
    return pool


def _nodes(state: ClusterState, pool: PoolRecord) -> list[PoolNode]:
    nodes, empty = [], empty_nodes(state, pool)
    for node in filter(pool.spec.includes, sorted(state.nodes)):
        report = pool.reports.get(node, PoolReport())
        problem = unreachable_reason(state, node) or disks.problem_on(pool, node)
        mount, verdict = fencing.mount_of(pool, node), fencing.verdict(pool, node)
        nodes.append(
            PoolNode(
                node=node,
                problem=problem,
                size_mib=report.size_mib,
                free_mib=report.free_mib,
                file_system=mount.file_system,
                mount_options=mount.options,
                fencing=verdict.fencing,
                fencing_reason=verdict.reason,
                advice=fencing.mount_advice(mount),
                warning=report.warning or "",
                empty=node in empty,
            )
        )
    return nodes


def pool_view(ctx: CallContext, state: ClusterState, pool: PoolRecord) -> Pool:
    """Return a pool as the caller sees it."""
    spec, stored = pool.spec, list(disks.disks_in(state, pool.spec.name))
    used_mib = Counter[str]()
    for disk in stored:
        used_mib[disk.tenant] += disk.size_mib
    if tenants := ctx.call.principal.tenants:
        visible = spec.quotas_mib.keys() & {ANY_TENANT, *tenants}
        spec = replace(spec, quotas_mib={key: spec.quotas_mib[key] for key in sorted(visible)})
    return Pool(
        spec=spec,
        nodes=tuple(_nodes(state, pool)),
        disks=len(stored),
        used_mib=dict(sorted(used_mib.items())),
        revision=pool.revision,
    )


def _diff(old: PoolRecord | None, new: PoolSpec | None, *, has_new_key: bool = False) -> bytes:
    """Return both definitions as YAML, encoded for storage with the request's result."""
    after = _yaml(new) + ("ceph_key: (new key)\n" if has_new_key else "")
    return msgspec.msgpack.encode([_yaml(old.spec if old else None), after])


def _yaml(spec: PoolSpec | None) -> str:
    if spec is None:
        return ""
    values = asdict(spec) | {
        "nodes": list(spec.nodes),
        "driver": spec.driver and spec.driver.value,
        "ceph_monitors": list(spec.ceph_monitors or ()),
    }
    return dump({field: value for field, value in values.items() if value})
