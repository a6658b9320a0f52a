"""Implements BackupScheduleService, which manages backup schedules and their retention."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.pacing import compute
from blixard.backups.catalog import delete_backups, list_backups, with_verdicts
from blixard.backups.search import search_stores
from blixard.config.time_zones import zone_or_utc
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.recovery_point import SEARCH_SECONDS
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import (
    BackupSchedule,
    BackupScheduleSpec,
    DropSchedule,
    PutSchedule,
    Retention,
    RunState,
    ScheduledVm,
    ScheduleRecord,
)
from blixard.model.vm_backup import VmBackup, VmBackupStore
from blixard.reconcile.backup.scheduled_runs import (
    apply_retention,
    deletion_audit_command,
    redact_reclaim_blocker,
)
from blixard.scheduler.backup.coverage import schedule_change_warnings
from blixard.scheduler.backup.due import next_scheduled_ms, schedule_statuses
from blixard.scheduler.backup.overdue_drills import last_drill_ms, overdue_drills
from blixard.scheduler.backup.retention_change import keeps_less, retention_warnings
from blixard.services.audit.service import record_denied
from blixard.services.authz.actions import DELETE_BACKUPS
from blixard.services.backup.access import check_local_node
from blixard.services.backup.schedule_authorization import author_of
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.generated_values import generate_uuid
from blixard.services.base.node_context import NodeContext
from blixard.services.base.pages import paginate
from blixard.services.base.resources import backup_resource, new_owner, resource_of
from blixard.services.validation.schedules import merge_spec, normalize_spec
from blixard.state.backup.schedules import covered_vms
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason

STORE_QUERY_SECONDS = 3.0
"""How long to wait for the nodes to report their backup stores."""
MISSING_SHOWN = 5

StoresByNode = Mapping[str, tuple[VmBackupStore, ...]]


async def set_backup_schedule(
    ctx: CallContext, request: r.SetBackupScheduleRequest
) -> r.BackupScheduleReply:
    """Create or change a schedule. An identical request changes nothing.

    A change makes the caller the schedule's author. Scheduled backups are authorized as if the
    author had requested them.
    """
    name, mask = request.spec.name, request.update_mask
    given = await in_thread(lambda: normalize_spec(request.spec))
    existing = ctx.node_ctx.state.schedules.get(name)
    same_store = existing is not None and given.store in {"", existing.spec.store}
    stores = {} if same_store else await query_stores(ctx.node_ctx)

    def decide(state: ClusterState) -> Decision:
        old = state.schedules.get(name)
        spec = merge_spec(BackupScheduleSpec() if old is None else old.spec, given, mask)
        tenant = _schedule_tenant(ctx, request, old)
        if old is not None and spec.store in {"", old.spec.store}:
            spec = replace(spec, store=old.spec.store)
        else:
            spec = replace(spec, store=_resolve_store(spec.store, stores))
        if old is not None and old.spec == spec:
            return Decision(body=None)
        author, revision = ctx.call.principal.encode(), 0 if old is None else old.revision
        body = PutSchedule(spec=spec, tenant=tenant, author=author, expect_revision=revision)
        if old is None:
            body = replace(body, uuid=generate_uuid(ctx.node_ctx.random))
        return Decision(body=body)

    if request.dry_run:
        body = decide(ctx.node_ctx.state).body
        changed, state = body is not None, ctx.dry_run(body)
    else:
        changed, state = await ctx.commit(decide) is not None, ctx.node_ctx.state
    # The schedule is missing if this call is a retry and the schedule was deleted since.
    if (record := state.schedules.get(name)) is None:
        return r.BackupScheduleReply(changed=changed)
    view = _schedule_view(state, record, ctx.node_ctx.now_ms())
    if not changed:
        return r.BackupScheduleReply(schedule=view)
    warnings = (*_schedule_warnings(view, stores), *schedule_change_warnings(state, existing))
    if existing is not None and keeps_less(existing.spec.keep, record.spec.keep):
        warnings += await _retention_warnings(ctx.node_ctx, state, record)
    return r.BackupScheduleReply(changed=changed, schedule=view, warnings=warnings)


async def get_backup_schedule(
    ctx: CallContext, request: r.GetBackupScheduleRequest
) -> r.BackupScheduleReply:
    """Return a schedule with its status for each VM."""
    state = ctx.node_ctx.state
    view = _schedule_view(state, _require_schedule(state, request.name), ctx.node_ctx.now_ms())
    return r.BackupScheduleReply(schedule=view)


async def list_backup_schedules(
    ctx: CallContext, request: r.ListBackupSchedulesRequest
) -> r.ListBackupSchedulesReply:
    """List the schedules that the caller can see, sorted by name."""
    state, now_ms = ctx.node_ctx.state, ctx.node_ctx.now_ms()
    records = sorted(state.schedules.values(), key=lambda record: record.name)
    matching = (record for record in records if request.tenant in {"", record.tenant})
    page, token = paginate(matching, request, lambda record: (record.name, 0, ""))
    # Run in a thread, because each schedule may have to scan all VMs.
    view = await compute(lambda: tuple(_schedule_view(state, record, now_ms) for record in page))
    return r.ListBackupSchedulesReply(schedules=view, next_page_token=token)


async def delete_backup_schedule(
    ctx: CallContext, request: r.DeleteBackupScheduleRequest
) -> r.BackupScheduleReply:
    """Delete a schedule. Its backups are kept."""

    def decide(state: ClusterState) -> Decision:
        revision = _require_schedule(state, request.name).revision
        return Decision(body=DropSchedule(name=request.name, expect_revision=revision))

    old = ctx.node_ctx.state.schedules.get(request.name)
    await ctx.commit(decide)
    warnings = schedule_change_warnings(ctx.node_ctx.state, old)
    return r.BackupScheduleReply(changed=True, warnings=warnings)


async def prune_backup_schedule(
    ctx: CallContext, request: r.PruneBackupScheduleRequest
) -> r.PruneBackupScheduleReply:
    """Delete the backups that a schedule's retention rules do not keep.

    Each node maps a store's name to a directory. The call prunes only this node's directory.
    """
    check_local_node(ctx)
    node_ctx, schedule = ctx.node_ctx, _require_schedule(ctx.node_ctx.state, request.name)
    store, backups_by_vm = schedule.spec.store, dict[str, list[VmBackup]]()
    stored = await list_backups(node_ctx.backups, store=store)
    for backup in await with_verdicts(node_ctx.backups, stored, store=store, state=node_ctx.state):
        backups_by_vm.setdefault(backup.uuid, []).append(backup)
    verdicts, to_delete = [], []
    for vm in sorted(covered_vms(node_ctx.state, schedule), key=lambda vm: vm.name):
        vm_verdicts = await apply_retention(
            node_ctx.backup_ports, schedule, backups_by_vm.get(vm.uuid, ())
        )
        verdicts += vm_verdicts
        if backups := [verdict.backup for verdict in vm_verdicts if not verdict.kept_by]:
            _check_may_delete(ctx, vm, backups)
            to_delete.append((vm, backups))
    if request.dry_run or not to_delete:
        return r.PruneBackupScheduleReply(backups=tuple(verdicts))
    for vm, backups in to_delete:
        await ctx.commit_preliminary(deletion_audit_command(vm, store, backups))
    freed = await delete_backups(
        node_ctx.backups, [backup for _, expired in to_delete for backup in expired], store=store
    )
    return r.PruneBackupScheduleReply(
        backups=tuple(verdicts),
        freed_bytes=freed.freed_bytes,
        warnings=(redact_reclaim_blocker(freed.blocker, schedule),) if freed.blocker else (),
    )


def _check_may_delete(ctx: CallContext, vm: VmRecord, backups: Sequence[VmBackup]) -> None:
    if any(
        ctx.is_forbidden(DELETE_BACKUPS, resource)
        for resource in {resource_of(vm), *map(backup_resource, backups)}
    ):
        message = (
            f"a policy denies DeleteVmBackups on VM {vm.name} to {ctx.call.principal.describe()}"
        )
        error = BlixardError(Code.PERMISSION_DENIED, message)
        record_denied(ctx.node_ctx, ctx.call, error)
        raise error


def _require_schedule(state: ClusterState, name: str) -> ScheduleRecord:
    if (schedule := state.schedules.get(name)) is None:
        raise BlixardError(
            Code.NOT_FOUND,
            f"there is no schedule {name}",
            field="name",
            reason=Reason.SCHEDULE_NOT_FOUND,
        )
    return schedule


def _schedule_tenant(
    ctx: CallContext, request: r.SetBackupScheduleRequest, old: ScheduleRecord | None
) -> str:
    """Return the tenant whose VMs the schedule covers; '' for all tenants."""
    name, requested, principal = request.spec.name, request.tenant, ctx.call.principal
    if old is None and name in ctx.node_ctx.state_machine.state.schedules:
        message = (
            f"the name {name} is already in use: names are unique across the cluster, so choose "
            "another name"
        )
        raise BlixardError(
            Code.ALREADY_EXISTS, message, field="spec.name", reason=Reason.NAME_UNAVAILABLE
        )
    if old is None:
        return new_owner(principal, requested) if principal.tenants else requested
    if requested not in {"", old.tenant}:
        scope = f"tenant {old.tenant}" if old.tenant else "all tenants"
        message = (
            f"schedule {name} covers the VMs of {scope}, and that cannot be changed: create "
            "another schedule"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="tenant")
    return old.tenant


async def query_stores(node_ctx: NodeContext) -> StoresByNode:
    """Return the backup stores of each node that responds.

    If a store of this node hangs, this node's stores are listed without their status.
    """
    stores_by_node = {
        node_ctx.node: tuple(VmBackupStore(name=name) for name in node_ctx.backups.paths)
    }

    async def query_node(node: str) -> None:
        with suppress(BlixardError, TimeoutError):
            async with asyncio.timeout(STORE_QUERY_SECONDS):
                if node == node_ctx.node:
                    queries = map(node_ctx.backups.describe, node_ctx.backups.paths)
                    stores_by_node[node] = tuple(await asyncio.gather(*queries))
                else:
                    reply = await node_ctx.call_peer(node, r.ListVmBackupStoresRequest(node=node))
                    assert isinstance(reply, r.ListVmBackupStoresReply)
                    stores_by_node[node] = reply.stores

    await asyncio.gather(
        *(
            query_node(node)
            for node in node_ctx.state.nodes
            if not unreachable_reason(node_ctx.state, node)
        )
    )
    return stores_by_node


def _resolve_store(requested: str, stores: StoresByNode) -> str:
    """Return the name of the requested store, or of the only store if none is requested.

    The schedule saves this name, so that adding a second store later does not make the schedule
    ambiguous.
    """
    names = sorted({store.name for node_stores in stores.values() for store in node_stores})
    if not names:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "no node has a backup store: configure a directory in the nodes' setting backup.stores",
            field="spec.store",
        )
    if not requested and len(names) > 1:
        raise invalid("spec.store", f"missing: one of {', '.join(names)}")
    if requested and requested not in names:
        message = f"no node has a backup store {requested} (stores: {', '.join(names)})"
        raise BlixardError(Code.NOT_FOUND, message, field="spec.store")
    return requested or names[0]


def _schedule_view(state: ClusterState, record: ScheduleRecord, now_ms: int) -> BackupSchedule:
    zone, author = zone_or_utc(record.spec.time_zone), author_of(record)
    statuses = schedule_statuses(state, record, now_ms, zone)
    if record.spec.drill:
        overdue = overdue_drills(state, record, now_ms, zone)
        statuses = (_with_drill(state, record, status, overdue) for status in statuses)
    if state.restore_pause:  # The metrics keep the due times, so a forgotten pause raises alerts.
        statuses = map(_paused_after_restore, statuses)
    is_paused = record.spec.paused or state.restore_pause
    return BackupSchedule(
        spec=record.spec,
        tenant=record.tenant,
        revision=record.revision,
        author="" if author is None else author.describe(),
        next_at_ms=0 if is_paused else next_scheduled_ms(record, now_ms, zone),
        vms=tuple(sorted(statuses, key=lambda vm: vm.name)),
    )


def _with_drill(
    state: ClusterState, schedule: ScheduleRecord, status: ScheduledVm, overdue: Mapping[str, str]
) -> ScheduledVm:
    if status.state is RunState.MISSING or (vm := state.vm(status.name)) is None:
        return status
    at_ms = last_drill_ms(state, schedule, vm.uuid)
    return replace(status, drill_at_ms=at_ms, drill_problem=overdue.get(vm.uuid, ""))


def _paused_after_restore(vm: ScheduledVm) -> ScheduledVm:
    if vm.state is RunState.MISSING:
        return vm
    message = "all schedules are paused after a state restore: see 'blixard status'"
    return replace(vm, state=RunState.PAUSED, due_at_ms=0, retry_at_ms=0, message=message)


def _schedule_warnings(schedule: BackupSchedule, stores: StoresByNode) -> Iterator[str]:
    """Yield warnings about a valid schedule that will not do what its author probably expects."""
    spec = schedule.spec
    if missing := [vm.name for vm in schedule.vms if vm.state is RunState.MISSING]:
        more = " and others" if len(missing) > MISSING_SHOWN else ""
        yield f"there is no VM {', '.join(missing[:MISSING_SHOWN])}{more} yet"
    if spec.labels and not schedule.vms:
        yield "no VM has these labels yet"
    if spec.keep == Retention():
        yield "the schedule keeps all backups until the store is full: set how many backups to keep"
    for node, node_stores in sorted(stores.items()):
        store = next((candidate for candidate in node_stores if candidate.name == spec.store), None)
        if problem := f"the node has no store {spec.store}" if store is None else store.problem:
            yield f"node {node} cannot take backups: {problem}"


async def _retention_warnings(
    node_ctx: NodeContext, state: ClusterState, schedule: ScheduleRecord
) -> tuple[str, ...]:
    uuids = {vm.uuid for vm in covered_vms(state, schedule)}
    stores = [name for name in node_ctx.backups.paths if name == schedule.spec.store]
    found = await search_stores(
        node_ctx.backups, stores, lambda label: label.uuid in uuids, state, SEARCH_SECONDS
    )
    zone = await in_thread(lambda: zone_or_utc(schedule.spec.time_zone))
    warnings = retention_warnings(state, schedule, found.backups, node_ctx.now_ms(), zone)
    slow = (f"store {name} is slow, so older backups are not counted" for name in found.slow_stores)
    return await compute(lambda: (*warnings, *slow))
