"""Lists all recovery points of a VM, and guards the best point against deletion."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from blixard.backups.catalog import with_verdicts
from blixard.backups.manifest import BackupLabel
from blixard.backups.search import SearchResult, search_stores
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.recovery_point import (
    SEARCH_SECONDS,
    PointKind,
    RecoveryPoint,
    describe_point,
    endangered_point,
    rank_points,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup, backup_point
from blixard.scheduler.backup.choice import candidates_for_copy, is_in_history_of
from blixard.services.backup.access import (
    authorization_key,
    authorize_backups,
    backup_denials,
    check_local_node,
)
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.base.resources import backup_resource, current_vm, resource_of
from blixard.services.replication.failover import lost_disks
from blixard.state.vm.recovery_points import recorded_points

_LIST_BACKUPS = "VmService/ListVmBackups"


async def list_recovery_points(
    ctx: CallContext, request: r.ListRecoveryPointsRequest
) -> r.ListRecoveryPointsReply:
    """List the recovery points of a VM, or the backups of a VM that no longer exists."""
    check_local_node(ctx)
    node_ctx, tenants = ctx.node_ctx, ctx.call.principal.tenants
    vm = node_ctx.state.vm(request.name)
    found = await _search(
        node_ctx,
        lambda label: label.name == request.name if vm is None else label.uuid == vm.uuid,
        request.timeout_seconds or SEARCH_SECONDS,
    )
    visible = [backup for backup in found.backups if not tenants or backup.tenant in tenants]
    if vm is None:
        backups = candidates_for_copy(visible, node_ctx.state.cluster_id, None)
        authorize_backups(ctx, backups)
        if not backups and not found.store_warnings:
            message = f"there is no VM {request.name}, and no backup of a VM with that name"
            raise BlixardError(Code.NOT_FOUND, message, field="name")
    else:
        backups = _history_of(node_ctx, vm, visible)
    allowed = _allowed_backups(ctx, vm, backups)
    # The tenant of an unreadable backup is unknown.
    warnings = [] if tenants else list(found.unreadable)
    if len(allowed) < len(backups):
        warnings.append("some backups are not listed, because policies deny access")
    if len(backups) < len(visible):
        warnings.append(
            "the backups of another VM or cluster are not listed: see 'blixard vm backup list "
            f"{request.name}'"
        )
    return _reply(node_ctx, vm, found._replace(backups=allowed), warnings)


async def find_points(node_ctx: NodeContext, vm: VmRecord) -> r.ListRecoveryPointsReply:
    """Return a VM's recovery points, with the backups that this node can read in time."""
    found = await _search(node_ctx, lambda label: label.uuid == vm.uuid, SEARCH_SECONDS)
    owned = [backup for backup in found.backups if backup.tenant == vm.owner]
    return _reply(node_ctx, vm, found._replace(backups=_history_of(node_ctx, vm, owned)))


async def check_deletion(
    node_ctx: NodeContext,
    vm: VmRecord,
    is_deleted: Callable[[RecoveryPoint], bool],
    known_points: Sequence[RecoveryPoint] = (),
) -> None:
    """Check that a deletion spares the VM's best reachable recovery point.

    :param known_points: points that count even if their store does not answer in time.
    :raises BlixardError: FAILED_PRECONDITION if the deletion needs `data_lost`.
    """
    disks = await _checked_disks(node_ctx, vm)
    if disks.is_usable and not is_deleted(disks):
        return
    found = await find_points(node_ctx, vm)
    others = (point for point in found.points if point.kind is not PointKind.DISKS)
    if (point := endangered_point((disks, *others, *known_points), is_deleted)) is not None:
        cause = f", because {disks.message}" if disks.message else ""
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{describe_point(point)} is the best reachable copy of VM {vm.name}{cause}. First "
            f"recover the VM (see 'blixard vm recovery-points {vm.name}'), or confirm the data "
            "loss with data_lost",
            field="data_lost",
            reason=Reason.BEST_RECOVERY_POINT,
        )


async def check_backup_deletion(
    node_ctx: NodeContext, store: str, backups: Sequence[VmBackup]
) -> None:
    """Run `check_deletion` for each existing VM that has backups among `backups`."""
    backups = await with_verdicts(node_ctx.backups, backups, store=store, state=node_ctx.state)
    deleted = {(store, backup.id) for backup in backups}
    for uuid in sorted({backup.uuid for backup in backups}):
        if (vm := current_vm(node_ctx.state, uuid)) is not None and not vm.deleting:
            points = _backup_points(node_ctx, _history_of(node_ctx, vm, backups))
            await check_deletion(node_ctx, vm, lambda p: (p.store, p.id) in deleted, points)


async def _checked_disks(node_ctx: NodeContext, vm: VmRecord) -> RecoveryPoint:
    """Return the point for the VM's disks. The state alone does not show every loss."""
    points = recorded_points(node_ctx.state, vm, node_ctx.now_ms())
    disks = next(point for point in points if point.kind is PointKind.DISKS)
    if not disks.is_usable:
        return disks
    try:
        loss = await lost_disks(node_ctx, vm)
    except BlixardError as error:
        loss = f"the VM's disks could not be checked: {error.message}"
    return replace(disks, reachable=not loss, message=loss)


async def _search(
    node_ctx: NodeContext, predicate: Callable[[BackupLabel], bool], timeout_seconds: float
) -> SearchResult:
    stores = node_ctx.backups
    names = (*stores.paths, *stores.buckets)
    return await search_stores(stores, names, predicate, node_ctx.state, timeout_seconds)


def _history_of(node_ctx: NodeContext, vm: VmRecord, backups: Iterable[VmBackup]) -> list[VmBackup]:
    cluster_id = node_ctx.state.cluster_id
    return [backup for backup in backups if is_in_history_of(vm, cluster_id, backup)]


def _allowed_backups(
    ctx: CallContext, vm: VmRecord | None, backups: Sequence[VmBackup]
) -> list[VmBackup]:
    """Omit the backups that a policy hides from this method or from ListVmBackups."""
    denied = backup_denials(ctx, backups)
    if vm is not None and ctx.is_forbidden(_LIST_BACKUPS, resource_of(vm)):
        return []
    resources = set(map(backup_resource, backups))
    hidden = {resource for resource in resources if ctx.is_forbidden(_LIST_BACKUPS, resource)}
    return [
        backup
        for backup in backups
        if authorization_key(backup) not in denied and backup_resource(backup) not in hidden
    ]


def _backup_points(node_ctx: NodeContext, backups: Iterable[VmBackup]) -> list[RecoveryPoint]:
    buckets = node_ctx.backups.buckets
    return [
        backup_point(backup, node=node_ctx.node, is_offsite=backup.store in buckets)
        for backup in backups
    ]


def _reply(
    node_ctx: NodeContext, vm: VmRecord | None, found: SearchResult, warnings: Sequence[str] = ()
) -> r.ListRecoveryPointsReply:
    recorded = () if vm is None else recorded_points(node_ctx.state, vm, node_ctx.now_ms())
    return r.ListRecoveryPointsReply(
        points=tuple(rank_points((*recorded, *_backup_points(node_ctx, found.backups)))),
        warnings=(*found.store_warnings, *warnings),
        unread_stores=tuple(sorted(found.errors)),
        slow_stores=found.slow_stores,
    )
