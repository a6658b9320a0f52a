"""Lists the orphaned disks of a pool, and adopts those of a shared pool with given settings."""

from __future__ import annotations

import asyncio
from functools import partial

from msgspec.structs import replace

from blixard.hypervisor.contract.storage import ListedDisk
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.pool import PoolRecord
from blixard.model.syntax import validate
from blixard.model.vm import DesiredState
from blixard.reconcile.pools.access import POOL_CONCURRENCY
from blixard.scheduler.orphans import FoundDisk, plan_adoption
from blixard.scheduler.vm.update import DesiredVm, given_fields
from blixard.services.authz.forbidden_nodes import forbidden_nodes_for_new_vm
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.pools.orphans import is_restoring, recorded_disks

_RESTORE_WARNING = "volumes are omitted while a restore or a drill is running"


def check_adopt_disk(request: r.AdoptDiskRequest) -> None:
    """Validate the spec, which must leave out what the disk determines."""
    given = given_fields(request.spec, ())
    validate.vm_spec(request.spec, given)
    if fixed := given & {"image", "pool", "disk_mib"}:
        raise invalid(f"spec.{min(fixed)}", "cannot be set, because the disk determines it")


async def list_orphaned_disks(
    ctx: CallContext, request: r.ListOrphanedDisksRequest
) -> r.ListOrphanedDisksReply:
    """List the disks in a pool that no record expects there."""
    node_ctx, pool = ctx.node_ctx, _pool(ctx, request.name)
    listed = await node_ctx.guest_ports().strays.find_orphans(pool)
    recorded, slots = recorded_disks(node_ctx.state), asyncio.Semaphore(POOL_CONCURRENCY)

    async def describe(disk: ListedDisk) -> r.OrphanedDisk:
        name = recorded[disk.uuid].name if disk.uuid in recorded else ""
        view = r.OrphanedDisk(disk.uuid, disk.is_volume, disk.path, recorded_as=name)
        try:
            async with slots:
                found = await _examine(node_ctx, pool, disk)
        except BlixardError as error:
            return replace(view, error=error.message)
        return replace(view, size_mib=found.size_mib, in_use=bool(found.open_on))

    return r.ListOrphanedDisksReply(
        disks=tuple(await asyncio.gather(*map(describe, listed))),
        warnings=(_RESTORE_WARNING,) if is_restoring(node_ctx.state) else (),
    )


async def adopt_disk(ctx: CallContext, request: r.AdoptDiskRequest) -> r.AdoptDiskReply:
    """Give an orphaned disk a record."""
    node_ctx = ctx.node_ctx
    if ctx.stored_outcome() is not None:
        return _reply(node_ctx.state, request, changed=True)
    pool, recorded = (
        _shared_pool(ctx, request.pool),
        recorded_disks(node_ctx.state).get(request.uuid),
    )
    is_active = recorded and not (recorded.deleting or recorded.of_deleted_vm)
    if (
        recorded
        and is_active
        and (recorded.name, recorded.location.pool) == (request.spec.name, request.pool)
    ):
        return _reply(node_ctx.state, request, changed=False)
    orphans = {disk.uuid: disk for disk in await node_ctx.guest_ports().strays.find_orphans(pool)}
    if request.uuid not in orphans:
        hint = f"see 'blixard pool orphans {request.pool}'"
        message = f"pool {request.pool} has no orphaned disk {request.uuid}: {hint}"
        raise BlixardError(Code.NOT_FOUND, message, field="uuid")
    found = await _examine(node_ctx, pool, orphans[request.uuid])
    desired = DesiredVm(
        spec=request.spec,
        given=given_fields(request.spec, ()),
        state=DesiredState.STOPPED,
        preferred_node=node_ctx.node,
        on_node=request.node,
        user_data=node_ctx.secrets.fingerprint(request.spec.user_data),
        tenant=ctx.new_vm_owner(),
        excluded_nodes=forbidden_nodes_for_new_vm(ctx, request.spec),
    )
    if request.dry_run:
        return _reply(
            ctx.dry_run(plan_adoption(node_ctx.state, found, desired)), request, changed=True
        )
    await ctx.commit(lambda state: Decision(body=plan_adoption(state, found, desired)))
    return _reply(node_ctx.state, request, changed=True)


def _pool(ctx: CallContext, name: str) -> PoolRecord:
    if ctx.call.principal.tenants:
        message = "an orphaned disk may hold any tenant's data: use a token for all tenants"
        raise BlixardError(Code.PERMISSION_DENIED, message)
    if (pool := ctx.node_ctx.state.pools.get(name)) is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no pool {name}")
    return pool


def _shared_pool(ctx: CallContext, name: str) -> PoolRecord:
    if not (pool := _pool(ctx, name)).spec.shared:
        message = f"pool {name} is not shared: use 'blixard unused adopt'"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return pool


async def _examine(node_ctx: NodeContext, pool: PoolRecord, disk: ListedDisk) -> FoundDisk:
    access = node_ctx.guest_ports().pools
    run = partial(access.examine, pool, f"header {disk.path}")
    size_bytes, image = await access.drivers.of_pool(pool.spec).size_and_image(disk.path, run)
    if size_bytes is None:
        raise BlixardError(Code.NOT_FOUND, f"the disk {disk.path} has been removed")
    clients = await access.users(pool, disk.path)
    return FoundDisk(
        pool=pool.spec.name,
        uuid=disk.uuid,
        is_volume=disk.is_volume,
        size_bytes=size_bytes,
        image_sha256=image or EMPTY_BASE_SHA256,
        open_on=tuple(sorted({client.host or "some host" for client in clients})),
    )


def _reply(state: ClusterState, request: r.AdoptDiskRequest, *, changed: bool) -> r.AdoptDiskReply:
    if (vm := state.vms.get(request.uuid)) is not None:
        return r.AdoptDiskReply(changed=changed, vm=views.vm(vm, state))
    volume = state.volumes.get(request.spec.name)
    view = None if volume is None else views.volume(volume, state.vm_by_volume(volume.name))
    return r.AdoptDiskReply(changed=changed, volume=view)
