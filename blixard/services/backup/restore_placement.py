"""Chooses the node for a restore that names none, as the scheduler does for a new VM.

The node that receives the request chooses, because a call is forwarded only once.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from msgspec.structs import replace

from blixard.aiokit.pacing import compute
from blixard.backups.manifest import Manifest
from blixard.backups.packs import CorruptDataError
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power
from blixard.scheduler.backup.restore_kind import vm_to_replace
from blixard.scheduler.placement.scores import rank_nodes
from blixard.services.backup.restore import decode_spec
from blixard.services.backup.restore_plan import RestorePlan
from blixard.services.backup.schedules import query_stores
from blixard.services.backup.selection import read_manifest, select_backup
from blixard.services.base.context import CallContext
from blixard.services.base.resources import resource_of
from blixard.services.replication.fencing import Fence
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since


def needs_placement(state: ClusterState, request: object) -> bool:
    """Return whether a request is a restore whose node the cluster chooses."""
    if not isinstance(request, r.RestoreVmRequest) or request.node:
        return False
    return request.host_is_off or vm_to_replace(state, request) is None


async def place_restore(ctx: CallContext, default_node: str) -> str:
    """Return the best node that shares the backup store with `default_node`.

    If there is none, return `default_node`, whose attempt then reports the obstacle.
    """
    node_ctx, request = ctx.node_ctx, ctx.call.request
    assert isinstance(request, r.RestoreVmRequest)
    for operation in node_ctx.state.backup_operations.values() if ctx.call.request_id else ():
        if operation.request_id == ctx.call.request_id and operation.node in node_ctx.state.nodes:
            return operation.node  # A retry must join the restore that is running.
    try:
        ctx, backup, *_ = await select_backup(
            ctx,
            request.store,
            request.name,
            request.backup,
            overwrites=vm_to_replace(node_ctx.state, request),
            tenant=request.tenant,
        )
        ids = {
            node: store.id
            for node, stores in (await query_stores(node_ctx)).items()
            for store in stores
            if store.name == backup.store and store.id
        }
        nodes = {node for node in ids if ids[node] == ids.get(node_ctx.node)}
        if default_node in ids.keys() - nodes:
            return default_node  # The VM's own node has another store, with the VM's backups.
        async with node_ctx.backups.open_store(backup.store) as handle:
            manifest = Manifest(backup, (await read_manifest(handle, backup)).body)
        return await compute(_best_node, ctx, request, manifest, nodes, default_node)
    except CorruptDataError:
        return default_node
    except BlixardError as error:
        if error.code is Code.PERMISSION_DENIED:  # A second attempt would be audited again.
            raise
        return default_node


def _best_node(
    ctx: CallContext,
    request: r.RestoreVmRequest,
    manifest: Manifest,
    nodes: Collection[str],
    default_node: str,
) -> str:
    """Prefer the nodes on which the VM loses the least, such as its pool or a device."""
    state, spec = ctx.node_ctx.state, decode_spec(manifest)
    old = vm_to_replace(state, request)
    fence = None if old is None else Fence(old.node, unreachable_since(state, old.node))
    if request.live and request.power is None:
        request = replace(request, power=Power.RUNNING)
    losses, draft = {}, None
    for node in sorted(nodes):
        with suppress(BlixardError):
            plan = RestorePlan(ctx, request, manifest, spec, fence, node)
            vm = plan.decide(state).vm
            methods = ("VmService/RestoreVm", "VmService/CreateVm")
            if not any(ctx.is_forbidden(method, resource_of(vm)) for method in methods):
                losses[node], draft = len(plan.warnings), vm
    if draft is None:
        return default_node
    ranking = rank_nodes(state, replace(draft, node=""), preferred_node=default_node)
    return min(filter(losses.__contains__, ranking), key=losses.__getitem__, default=default_node)
