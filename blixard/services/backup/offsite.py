"""Implements OffsiteCopyService, which manages the off-site copies of backup stores."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress

from msgspec.structs import replace

from blixard.model import offsite as o
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.operation import OperationKind
from blixard.model.schedule import Retention
from blixard.model.vm_backup import VmBackupStore
from blixard.reconcile.backup.offsite_run import key_problem
from blixard.scheduler.backup.offsite import DAY_SECONDS, offsite_status
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.validation.offsite import merge_spec
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.nodes.restore_pause import refuse_in_rehearsal

STORE_QUERY_SECONDS = 15.0
"""How long to wait for the nodes to report their stores and buckets."""

StoresByNode = Mapping[str, Mapping[str, VmBackupStore]]


async def set_offsite_copy(
    ctx: CallContext, request: r.SetOffsiteCopyRequest
) -> r.OffsiteCopyReply:
    """Create or change an off-site copy. An identical request changes nothing."""
    name = request.spec.name

    def merged(state: ClusterState) -> tuple[o.OffsiteCopyRecord | None, o.OffsiteCopySpec]:
        old = state.offsite_copies.get(name)
        base = o.OffsiteCopySpec() if old is None else old.spec
        return old, merge_spec(base, request.spec, request.update_mask)

    # Pausing must work at once, also while the bucket does not answer.
    stores = await _query_stores(ctx.node_ctx) if _needs_check(*merged(ctx.node_ctx.state)) else {}

    def decide(state: ClusterState) -> Decision:
        old, spec = merged(state)
        if stores:
            spec = _check_against_nodes(state, spec, stores)
            if not request.allow_unencrypted and (old is None or old.spec.store != spec.store):
                _check_encrypted(spec, stores)
        elif _needs_check(old, spec):
            raise BlixardError(Code.CONFLICT, "the off-site copy was changed concurrently")
        if old is not None and old.spec == spec:
            return Decision(body=None)
        revision = 0 if old is None else old.revision
        author = ctx.call.principal.encode()
        return Decision(body=o.PutOffsiteCopy(spec=spec, expect_revision=revision, author=author))

    if request.dry_run:
        body = decide(ctx.node_ctx.state).body
        changed, state = body is not None, ctx.dry_run(body)
    else:
        changed, state = await ctx.commit(decide) is not None, ctx.node_ctx.state
    reply = _reply(ctx, state, name, changed=changed)
    if reply.copy is None or not changed or not stores:
        return reply
    return replace(reply, warnings=tuple(_warnings(reply.copy.spec, stores)))


async def list_offsite_copies(
    ctx: CallContext, request: r.ListOffsiteCopiesRequest
) -> r.ListOffsiteCopiesReply:
    """List the off-site copies, sorted by name."""
    records = ctx.node_ctx.state.offsite_copies
    copies = tuple(_status(ctx, records[name]) for name in sorted(records))
    return r.ListOffsiteCopiesReply(copies=copies)


async def start_offsite_copy(
    ctx: CallContext, request: r.StartOffsiteCopyRequest
) -> r.OffsiteCopyReply:
    """Make the next run due."""

    def decide(state: ClusterState) -> Decision:
        refuse_in_rehearsal(state, "off-site copies")
        if state.restore_pause is not None:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "off-site copies are paused after a state restore: check the VMs, and run "
                "'blixard cluster recovery resume'",
            )
        number = _require(state, request.name).run.number + 1
        return Decision(body=o.RequestOffsiteRun(name=request.name), memo=str(number).encode())

    outcome = await ctx.commit(decide)
    assert outcome is not None, "a request always proposes a command"
    reply = _reply(ctx, ctx.node_ctx.state, request.name, changed=True)
    return replace(reply, run_number=int(outcome.memo))


async def delete_offsite_copy(
    ctx: CallContext, request: r.DeleteOffsiteCopyRequest
) -> r.OffsiteCopyReply:
    """Delete an off-site copy. The bucket keeps its backups."""

    def decide(state: ClusterState) -> Decision:
        return Decision(body=o.DropOffsiteCopy(name=_require(state, request.name).spec.name))

    await ctx.commit(decide)
    return r.OffsiteCopyReply(changed=True)


def _require(state: ClusterState, name: str) -> o.OffsiteCopyRecord:
    if (record := state.offsite_copies.get(name)) is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no off-site copy {name}", field="name")
    return record


def _reply(
    ctx: CallContext, state: ClusterState, name: str, *, changed: bool
) -> r.OffsiteCopyReply:
    # The record is missing if this call is a retry and the copy was deleted since.
    record = state.offsite_copies.get(name)
    copy = None if record is None else _status(ctx, record)
    return r.OffsiteCopyReply(changed=changed, copy=copy)


def _needs_check(old: o.OffsiteCopyRecord | None, spec: o.OffsiteCopySpec) -> bool:
    return old is None or replace(old.spec, paused=spec.paused) != spec


async def _query_stores(node_ctx: NodeContext) -> StoresByNode:
    """Return the stores and buckets of each node that responds.

    If a store of this node hangs, this node's stores are listed without their status.
    """
    local = node_ctx.backups
    names = (*local.paths, *local.buckets)
    configured = [
        VmBackupStore(name=name, is_bucket=name in local.buckets, encrypted=name in local.keys)
        for name in names
    ]
    found = {node_ctx.node: configured}

    async def query(node: str) -> None:
        with suppress(BlixardError, TimeoutError):
            async with asyncio.timeout(STORE_QUERY_SECONDS):
                if node == node_ctx.node:
                    found[node] = await asyncio.gather(*map(local.describe, names))
                else:
                    request = r.ListVmBackupStoresRequest(node=node, with_buckets=True)
                    reply = await node_ctx.call_peer(node, request)
                    assert isinstance(reply, r.ListVmBackupStoresReply)
                    found[node] = list(reply.stores)

    state = node_ctx.state
    await asyncio.gather(*(query(n) for n in state.nodes if not unreachable_reason(state, n)))
    return {node: {store.name: store for store in stores} for node, stores in found.items()}


def _check_against_nodes(
    state: ClusterState, spec: o.OffsiteCopySpec, stores: StoresByNode
) -> o.OffsiteCopySpec:
    """Return the spec with the name of its store, if some node can perform the copy."""
    if spec.node and spec.node not in state.nodes:
        raise BlixardError(Code.NOT_FOUND, f"there is no node {spec.node}", field="spec.node")
    if spec.node in stores:
        stores = {spec.node: stores[spec.node]}
    everything = [store for by_name in stores.values() for store in by_name.values()]
    _resolve_name(spec.name, [store for store in everything if store.is_bucket], "spec.name")
    directories = [store for store in everything if not store.is_bucket]
    spec = replace(spec, store=_resolve_name(spec.store, directories, "spec.store"))
    pairs = _stores_and_buckets(spec, stores).values()
    if not pairs:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"no node has both store {spec.store} and bucket {spec.name}: add the bucket to the "
            "setting backup.buckets of a node that has the store",
            field="spec.name",
        )
    store_ids = {store.id for store in directories if store.name == spec.store and store.id}
    if not spec.node and len(store_ids) > 1:
        raise invalid(
            "spec.node",
            f"missing: store {spec.store} is a different directory on different nodes, so each "
            "of those nodes needs its own bucket name and its own off-site copy",
        )
    for store, bucket in pairs:
        if store.id and bucket.id and (problem := key_problem(spec, store.key_id, bucket.key_id)):
            raise BlixardError(Code.FAILED_PRECONDITION, problem, field="spec.name")
    return spec


def _check_encrypted(spec: o.OffsiteCopySpec, stores: StoresByNode) -> None:
    for node, pair in _stores_and_buckets(spec, stores).items():
        names = [store.name for store in pair if not store.encrypted]
        if names and spec.node in {"", node}:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"node {node} has no key for {' and '.join(names)} in the setting backup.keys, so "
                "the bucket's provider could read the backups: copy an encrypted store, or allow "
                "an unencrypted copy",
                field="allow_unencrypted",
            )


def _resolve_name(requested: str, candidates: list[VmBackupStore], field: str) -> str:
    noun, setting = ("bucket", "buckets") if field == "spec.name" else ("store", "stores")
    names = sorted({store.name for store in candidates})
    if not requested and len(names) > 1:
        raise invalid(field, f"missing: one of {', '.join(names)}")
    if not names or requested not in {"", *names}:
        raise BlixardError(
            Code.NOT_FOUND,
            f"there is no {f'{noun} {requested}'.strip()} in the setting backup.{setting} "
            f"({setting}: {', '.join(names) or 'none'})",
            field=field,
        )
    return requested or names[0]


def _stores_and_buckets(
    spec: o.OffsiteCopySpec, stores: StoresByNode
) -> dict[str, tuple[VmBackupStore, VmBackupStore]]:
    """Return the store and the bucket of each node that has both."""
    return {
        node: (by_name[spec.store], by_name[spec.name])
        for node, by_name in sorted(stores.items())
        if spec.store in by_name and spec.name in by_name
    }


def _warnings(spec: o.OffsiteCopySpec, stores: StoresByNode) -> Iterator[str]:
    """Yield warnings about a valid copy that will not do what its author probably expects."""
    if spec.keep == Retention():
        yield "the bucket keeps all backups forever: set how many backups to keep"
    if 0 < spec.lock_days * DAY_SECONDS <= spec.every_seconds:
        yield "the lock can end between two runs: lock for longer than the interval"
    for node, (store, bucket) in _stores_and_buckets(spec, stores).items():
        # A store that is only read-only has an ID, and can be copied.
        problem = bucket.problem or ("" if store.id else store.problem)
        if problem and spec.node in {"", node}:
            yield f"node {node} cannot copy: {problem}"


def _status(ctx: CallContext, record: o.OffsiteCopyRecord) -> o.OffsiteCopy:
    is_paused = ctx.node_ctx.state.restore_pause is not None
    status = offsite_status(record, ctx.node_ctx.now_ms(), is_cluster_paused=is_paused)
    wanted = (OperationKind.OFFSITE_COPY, record.spec.name, record.run.node)
    running = (
        operation.id
        for operation in ctx.node_ctx.state.backup_operations.values()
        if (operation.kind, operation.store, operation.node) == wanted and not operation.ended
    )
    return replace(status, operation=next(running, ""))
