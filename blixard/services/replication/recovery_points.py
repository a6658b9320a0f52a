"""Finds all recovery points of a VM, and guards the best point against deletion."""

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
from blixard.scheduler.backup.choice import history_of
from blixard.services.base.node_context import NodeContext
from blixard.services.base.resources import current_vm
from blixard.services.replication.disk_checks import lost_disks
from blixard.state.replication.recovery_points import recorded_points


async def find_points(node_ctx: NodeContext, vm: VmRecord) -> r.ListRecoveryPointsReply:
    """Return a VM's recovery points, with the backups that this node can read in time."""
    found = await search_backups(node_ctx, lambda label: label.uuid == vm.uuid, SEARCH_SECONDS)
    owned = [backup for backup in found.backups if backup.tenant == vm.owner]
    return ranked_reply(node_ctx, vm, found._replace(backups=backups_of(node_ctx, vm, owned)))


async def check_deletion(
    node_ctx: NodeContext,
    vm: VmRecord,
    is_deleted: Callable[[RecoveryPoint], bool],
    known_points: Sequence[RecoveryPoint] = (),
) -> None:
    """Check that a deletion spares the VM's best reachable recovery point.

    The check reads the complete state, because a VM's former tenant still owns earlier copies.

    :param known_points: points that count even if their store does not answer in time.
    :raises BlixardError: FAILED_PRECONDITION if the deletion needs `data_lost`.
    """
    is_visible, node_ctx = current_vm(node_ctx.state, vm.uuid) is not None, node_ctx.unscoped()
    disks = await _checked_disks(node_ctx, vm)
    if disks.is_usable and not is_deleted(disks):
        return
    found = await find_points(node_ctx, vm)
    others = (point for point in found.points if point.kind is not PointKind.DISKS)
    if (point := endangered_point((disks, *others, *known_points), is_deleted)) is not None:
        if not is_visible:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{describe_point(point)} is still needed by a VM that was transferred to another "
                "tenant: try again later, or ask an administrator of the cluster",
                reason=Reason.BEST_RECOVERY_POINT,
            )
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
    node_ctx: NodeContext, store: str, backups: Sequence[VmBackup], *, data_lost: bool
) -> None:
    """Run `check_deletion` for each existing VM that has backups among `backups`.

    :param data_lost: the caller's confirmation, which counts only for the caller's own VMs.
    """
    if data_lost:
        state = node_ctx.state
        backups = [b for b in backups if b.uuid in state.vms and not current_vm(state, b.uuid)]
    if not backups:
        return
    backups = await with_verdicts(node_ctx.backups, backups, store=store, state=node_ctx.state)
    deleted = {(store, backup.id) for backup in backups}
    for uuid in sorted({backup.uuid for backup in backups}):
        if (vm := node_ctx.state.vms.get(uuid)) is not None and not vm.deleting:
            points = _backup_points(node_ctx, backups_of(node_ctx, vm, backups))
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


async def search_backups(
    node_ctx: NodeContext, predicate: Callable[[BackupLabel], bool], timeout_seconds: float
) -> SearchResult:
    """Search all stores and buckets of this node."""
    stores = node_ctx.backups
    names = (*stores.paths, *stores.buckets)
    return await search_stores(stores, names, predicate, node_ctx.state, timeout_seconds)


def backups_of(node_ctx: NodeContext, vm: VmRecord, backups: Iterable[VmBackup]) -> list[VmBackup]:
    """Return the backups that hold earlier states of this VM."""
    return history_of(vm, node_ctx.state.cluster_id, backups)


def _backup_points(node_ctx: NodeContext, backups: Iterable[VmBackup]) -> list[RecoveryPoint]:
    buckets = node_ctx.backups.buckets
    return [
        backup_point(backup, node=node_ctx.node, is_offsite=backup.store in buckets)
        for backup in backups
    ]


def ranked_reply(
    node_ctx: NodeContext, vm: VmRecord | None, found: SearchResult, warnings: Sequence[str] = ()
) -> r.ListRecoveryPointsReply:
    """Rank the backups that were found together with the points that the state records."""
    recorded = () if vm is None else recorded_points(node_ctx.state, vm, node_ctx.now_ms())
    return r.ListRecoveryPointsReply(
        points=tuple(rank_points((*recorded, *_backup_points(node_ctx, found.backups)))),
        warnings=(*found.store_warnings, *warnings),
        unread_stores=tuple(sorted(found.errors)),
        slow_stores=found.slow_stores,
    )
