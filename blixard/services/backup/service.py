"""Implements the backup methods of VmService. RestoreVm is in `blixard.services.backup.restore`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import aclosing
from functools import partial

from msgspec.structs import replace

from blixard.backups.catalog import (
    BackupListing,
    delete_backups,
    find_backups,
    pinned_backups,
)
from blixard.backups.manifest import label_of
from blixard.backups.pins import pinned_error
from blixard.backups.verifying import Verifier
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.restore_pause import RaiseIncarnation
from blixard.model.syntax import request_id
from blixard.model.vm_backup import VmBackup, backup_id
from blixard.reconcile.backup.backup_operation import backup_record, run_backup
from blixard.reconcile.backup.create import BackupResult, VmMigratedError
from blixard.reconcile.backup.operations import OperationRun
from blixard.reconcile.backup.quota import within_quota
from blixard.reconcile.notifications.reporting import report_event
from blixard.services.backup.access import (
    ambiguous_name_error,
    authorize_backups,
    backup_not_found_error,
    check_local_node,
    resolve_backups,
    with_backups,
    with_unreadable,
)
from blixard.services.backup.lock_release import release_locked
from blixard.services.backup.operations import progress_items
from blixard.services.base.context import CallContext, Decision
from blixard.services.images.progress import TaskResult, run_with_progress
from blixard.services.replication.recovery_points import check_backup_deletion
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import REMOTE_READS, Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.notifications import backup_failed


async def backup_vm(
    ctx: CallContext, request: r.BackupVmRequest
) -> AsyncIterator[r.BackupVmProgress]:
    """Back up a VM, and stream the progress followed by the backup.

    The backup ID is derived from the request ID, so that a retry finds the same backup.
    """
    node_ctx, call_id = ctx.node_ctx, ctx.call.request_id
    id_ = backup_id(request_id.issued_at_ms(call_id), f"{call_id} {ctx.digest()}")
    if ctx.stored_outcome() is not None:
        listing = await find_backups(node_ctx.backups, request.store, lambda label: label.id == id_)
        if not listing.backups:
            raise BlixardError(Code.NOT_FOUND, f"backup {id_} was taken, but no longer exists")
        yield r.BackupVmProgress(backup=listing.backups[0])
        return
    vm = node_ctx.vm(request.name)
    # The backup itself reports a deletion, which can also begin later.
    if message := vm_activities.blocker(
        node_ctx.state, vm, Action.BACK_UP, ignoring=[Activity.DELETION]
    ):
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="name")
    if reason := vm_activities.wait_reason(node_ctx.state, vm, Action.BACK_UP, only=REMOTE_READS):
        yield r.BackupVmProgress(warnings=(reason,))

    ports = node_ctx.backup_ports
    store = ports.stores.resolve_directory(request.store)
    record = replace(backup_record(vm, store, id_), full=request.full, detached=request.detach)

    async def take(run: OperationRun[BackupResult]) -> BackupResult:
        async with within_quota(ports, vm, store, id_):
            return await run_backup(ports, record, run, ctx.commit_preliminary)

    run = ports.operations.start(id_, take)
    try:
        items = progress_items(run, r.BackupVmProgress, detach=request.detach)
        async with aclosing(items):
            async for item in items:
                yield item
        backup, warnings = run.task.result()
    except VmMigratedError as moved:
        yield r.BackupVmProgress(moved_to=moved.node, operation=run.operation)
        return
    except BlixardError as error:
        if not run.operation:  # otherwise the end of the operation raises the event
            await report_event(ports.state, ports.propose, backup_failed(vm, error.message))
        raise
    if not request.detach:
        await ctx.commit(partial(_audit_backup_decision, backup))
    read = backup.read_bytes
    yield r.BackupVmProgress(read, read, backup, warnings, operation=run.operation)


async def verify_vm_backups(
    ctx: CallContext, request: r.VerifyVmBackupsRequest
) -> AsyncIterator[r.VerifyVmBackupsProgress]:
    """Read every chunk of each backup, and report whether the backup is intact."""
    listing = await resolve_backups(ctx, request.store, request.name, request.backups)
    selected = with_unreadable(listing, ctx.node_ctx.backups.resolve_name(request.store))
    if not request.backups and (vm := ctx.node_ctx.state.vm(request.name)) is not None:
        # Ignore the backups of an earlier VM with the same name. If those backups passed the check,
        # the result would wrongly suggest that the current VM has intact backups.
        selected = [backup for backup in selected if backup.uuid == vm.uuid]
        if listing.backups and not selected:
            raise ambiguous_name_error(ctx, request.name, vm, listing.backups, field="name")
    authorize_backups(ctx, selected)
    if missing := sorted(set(request.backups) - {backup.id for backup in selected}):
        raise backup_not_found_error(ctx, request.store, request.name, missing[0], field="backups")
    if request.name and not selected:
        raise backup_not_found_error(ctx, request.store, request.name, "", field="name")
    done = 0
    async with ctx.node_ctx.backups.open_store(request.store, indexed=False) as handle:

        def add_progress(read_bytes: int) -> None:
            nonlocal done
            done += read_bytes

        verifier = await handle.run(lambda store: Verifier(store.chunks, add_progress))

        async def verify(backup: VmBackup, _progress: object) -> str | None:
            label, now_ms = label_of(backup), ctx.node_ctx.now_ms()
            if (problem := await handle.run(lambda store: verifier.check(label))) == "":
                await handle.run(lambda store: verifier.record_verified(label, now_ms))
            return problem

        for backup in selected:
            items = run_with_progress(partial(verify, backup), name="verify", total_bytes=0)
            async with aclosing(items):
                async for item in items:
                    if not isinstance(item, TaskResult):
                        yield r.VerifyVmBackupsProgress(done_bytes=done)
                    elif item.result is not None:
                        yield r.VerifyVmBackupsProgress(done, backup=backup, problem=item.result)
    await ctx.node_ctx.backups.refresh_health(request.store)


async def delete_vm_backups(
    ctx: CallContext, request: r.DeleteVmBackupsRequest
) -> r.DeleteVmBackupsReply:
    """Record the deletion in the audit log, and then delete the backups.

    A retry finishes an interrupted deletion.
    """
    store, listing = ctx.node_ctx.backups.resolve_name(request.store), BackupListing((), {})
    if request.backups:
        listing = await resolve_backups(ctx, store, request.name, request.backups)
    backups = with_unreadable(listing, store)
    # If no backups were found, leave authorization to `commit`. A retry normally finds none,
    # because the first call deleted them. For a retry, `commit` returns the first call's outcome.
    # If the call is not a retry, `commit` authorizes it.
    ctx = authorize_backups(ctx, backups) if backups else with_backups(ctx, ())
    pinned = await pinned_backups(ctx.node_ctx.backups, store) if backups else set()
    if not request.data_lost and (in_use := pinned & {backup.id for backup in listing.backups}):
        raise pinned_error(min(in_use))
    await check_backup_deletion(ctx.node_ctx, store, listing.backups, data_lost=request.data_lost)
    released = await release_locked(
        ctx.node_ctx,
        backups,
        lambda locked: ctx.commit_preliminary(_audit_command("released", store, locked)),
        may_release=request.release,
    )
    backups = [backup for backup in backups if backup.id not in released]
    memo = " ".join(backup.id for backup in backups).encode()
    action = "deleted (data_lost)" if request.data_lost else "deleted"
    decision = Decision(body=_audit_command(action, store, backups) if backups else None, memo=memo)
    outcome = await ctx.commit(lambda state: decision)
    deleted = () if outcome is None else tuple(outcome.memo.decode().split())
    freed = await delete_backups(
        ctx.node_ctx.backups,
        [b for b in backups if b.id in deleted],
        store=store,
        ignored_pins=pinned,
    )
    # `freed.blocker` says why some space could not be freed, and may name another tenant's backup.
    # Hide that text from callers that are limited to certain tenants.
    reason = freed.blocker if not ctx.call.principal.tenants else "some space could not be freed"
    return r.DeleteVmBackupsReply(
        deleted=deleted,
        freed_bytes=freed.freed_bytes,
        waiting_bytes=freed.waiting_bytes,
        warnings=tuple(released.values()) or ((reason,) if freed.blocker else ()),
        released=tuple(released),
    )


async def list_vm_backup_stores(
    ctx: CallContext, request: r.ListVmBackupStoresRequest
) -> r.ListVmBackupStoresReply:
    """List the stores in this node's settings, with their status."""
    check_local_node(ctx)
    stores = ctx.node_ctx.backups
    names = sorted(stores.paths) + (sorted(stores.buckets) if request.with_buckets else [])
    statuses = await asyncio.gather(*map(stores.describe, names))
    return r.ListVmBackupStoresReply(node=ctx.node_ctx.node, stores=tuple(statuses))


async def init_vm_backup_store(
    ctx: CallContext, request: r.InitVmBackupStoreRequest
) -> r.InitVmBackupStoreReply:
    """Initialize a configured directory as a backup store."""
    check_local_node(ctx)
    stores = ctx.node_ctx.backups
    name = stores.resolve_name(request.store)
    if changed := await stores.initialise(name):
        await ctx.commit_preliminary(_audit_command("initialised", name, []))
    if request.take_over and (newer := await stores.newer_incarnation(name)):
        await ctx.commit_preliminary(RaiseIncarnation(above=newer))
        changed = True
    return r.InitVmBackupStoreReply(store=await stores.describe(name), changed=changed)


def _audit_backup_decision(backup: VmBackup, _state: ClusterState) -> Decision:
    return Decision(body=_audit_command("taken", backup.store, [backup]))


def _audit_command(action: str, store: str, backups: Collection[VmBackup]) -> NoteVmBackups:
    def common(values: set[str]) -> str:
        return values.pop() if len(values) == 1 else ""

    return NoteVmBackups(
        action=action,
        store=store,
        name=common({backup.name for backup in backups}),
        tenant=common({backup.tenant for backup in backups}),
        backups=tuple(backup.id for backup in backups),
    )
