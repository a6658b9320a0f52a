"""VmService's calls about backups of VMs; RestoreVm is in blixard.services.vm_restore."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import aclosing
from functools import partial

from msgspec.structs import replace

from blixard.backups.manifest import Label, label_of
from blixard.backups.verifying import Verifier
from blixard.images.verifying import Progress
from blixard.model import request_id
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm_backup import VmBackup, backup_id
from blixard.model.vm_backup_commands import BACKUPS_LEVEL, NoteVmBackups
from blixard.security.policy import Resource
from blixard.services.about import labels_of
from blixard.services.core import Decision, Request
from blixard.services.importing import Finished, watched
from blixard.services.pages import page
from blixard.services.vm_backup_keeping import (
    Found,
    damage_warnings,
    delete_backups,
    find,
    with_damage,
)
from blixard.services.vm_backup_taking import Moved, Taken, take_backup
from blixard.state.cluster import ClusterState


async def backup_vm(ctx: Request, request: r.BackupVmRequest) -> AsyncIterator[r.BackupVmProgress]:
    """How far it is, then the backup. Its id follows from the call's, so a repeat finds it."""
    core, call_id = ctx.core, ctx.call.request_id
    ctx.check_level(BACKUPS_LEVEL)
    id_ = backup_id(request_id.issued_at_ms(call_id), f"{call_id} {ctx.digest()}")
    if ctx.repeated() is not None:
        found = await find(core, request.store, lambda label: label.id == id_)
        if not found.backups:
            raise BlixardError(Code.NOT_FOUND, f"backup {id_} was taken, and is not there any more")
        yield r.BackupVmProgress(backup=found.backups[0])
        return
    vm = core.vm(request.name)

    async def take(progress: Progress) -> Taken:
        return await take_backup(
            core, vm.uuid, store=request.store, backup_id=id_, full=request.full, progress=progress
        )

    try:
        async with aclosing(watched(take, name=f"back {vm.name} up", total_bytes=0)) as items:
            async for item in items:
                if not isinstance(item, Finished):
                    yield r.BackupVmProgress(done_bytes=item[0], total_bytes=item[1])
                    continue
                backup, warnings = item.result
                await ctx.commit(partial(_taken, backup))
                read = backup.read_bytes
                yield r.BackupVmProgress(read, read, backup=backup, warnings=warnings)
    except Moved as moved:
        yield r.BackupVmProgress(moved_to=moved.node)


async def list_vm_backups(ctx: Request, request: r.ListVmBackupsRequest) -> r.ListVmBackupsReply:
    """Those that the caller may see."""
    found = await seen(ctx, request.store, request.name)
    own = (one for one in found.backups if request.tenant in {"", one.tenant})
    backups, token = page(own, request, lambda one: ("", one.created_at_ms, one.id))
    warnings = tuple(
        f"backup {label.id} of {label.name} cannot be restored: {why}"
        for label, why in found.unreadable.items()
        if not request.page_token
    )
    backups = await with_damage(ctx.core, backups, store=request.store)
    warnings += damage_warnings(backups)
    return r.ListVmBackupsReply(backups=backups, next_page_token=token, warnings=warnings)


async def verify_vm_backups(
    ctx: Request, request: r.VerifyVmBackupsRequest
) -> AsyncIterator[r.VerifyVmBackupsProgress]:
    """Read every piece of each backup, and say of each whether it is whole."""
    found = await seen(ctx, request.store, request.name, request.backups)
    everyone = _everyone(found, ctx.core.backups.named(request.store))
    if missing := sorted(set(request.backups) - {one.id for one in everyone}):
        raise no_backup(ctx, request.store, request.name, missing[0], field="backups")
    if request.name and not everyone:
        raise no_backup(ctx, request.store, request.name, "", field="name")
    done = 0
    async with ctx.core.backups.visit(request.store, indexed=False) as visit:

        def count(read_bytes: int) -> None:
            nonlocal done
            done += read_bytes

        verifier = await visit.run(lambda store: Verifier(store.pieces, count))

        async def verify(backup: VmBackup, _progress: object) -> str | None:
            return await visit.run(lambda store: verifier.check(label_of(backup)))

        for backup in everyone:
            items = watched(partial(verify, backup), name="verify", total_bytes=0)
            async with aclosing(items):
                async for item in items:
                    if not isinstance(item, Finished):
                        yield r.VerifyVmBackupsProgress(done_bytes=done)
                    elif item.result is not None:
                        yield r.VerifyVmBackupsProgress(done, backup=backup, problem=item.result)
    await ctx.core.backups.refresh_health(request.store)


async def delete_vm_backups(
    ctx: Request, request: r.DeleteVmBackupsRequest
) -> r.DeleteVmBackupsReply:
    """The audit log has it before it is done; a repeat does what is left to do."""
    ctx.check_level(BACKUPS_LEVEL)
    store, backups = ctx.core.backups.named(request.store), []
    if request.backups:
        backups = _everyone(await seen(ctx, store, request.name, request.backups), store)
    memo = " ".join(one.id for one in backups).encode()
    note = Decision(body=_note("deleted", store, backups) if backups else None, memo=memo)
    outcome = await ctx.commit(lambda state: note)
    deleted = () if outcome is None else tuple(outcome.memo.decode().split())
    freed = await delete_backups(ctx.core, [b for b in backups if b.id in deleted], store=store)
    # It may name the backup of another tenant.
    told = freed.hindrance if not ctx.call.principal.tenants else "not all room could be freed"
    return r.DeleteVmBackupsReply(
        deleted=deleted,
        freed_bytes=freed.freed_bytes,
        waiting_bytes=freed.waiting_bytes,
        warnings=(told,) if freed.hindrance else (),
    )


async def list_vm_backup_stores(
    ctx: Request, request: r.ListVmBackupStoresRequest
) -> r.ListVmBackupStoresReply:
    """Those of this node's settings, and how each is."""
    check_here(ctx)
    stores = ctx.core.backups
    found = await asyncio.gather(*map(stores.describe, sorted(stores.paths)))
    return r.ListVmBackupStoresReply(node=ctx.core.node, stores=tuple(found))


async def init_vm_backup_store(
    ctx: Request, request: r.InitVmBackupStoreRequest
) -> r.InitVmBackupStoreReply:
    """Make a directory of the settings a store."""
    check_here(ctx)
    ctx.check_level(BACKUPS_LEVEL)
    stores = ctx.core.backups
    name = stores.named(request.store)
    if changed := await stores.initialise(name):
        await ctx.note(_note("initialised", name, []))
    return r.InitVmBackupStoreReply(store=await stores.describe(name), changed=changed)


async def seen(ctx: Request, store: str, name: str, ids: Collection[str] = ()) -> Found:
    """The backups that the caller may have this call for: with these ids, and of that VM."""
    check_here(ctx)
    vm = ctx.core.state.vm(name) if name else None
    uuid, wanted = "" if vm is None else vm.uuid, set(ids)

    def is_meant(label: Label) -> bool:
        of_it = name in {"", label.name} or label.uuid == uuid
        return of_it and (not wanted or label.id in wanted)

    found = await find(ctx.core, store, is_meant)
    tenants = ctx.call.principal.tenants
    own = [one for one in found.backups if not tenants or one.tenant in tenants]
    allowed = (one for one in own if not ctx.forbidden(ctx.call.method.key, _resource(one)))
    # Whose one is that cannot be read, nobody can tell.
    return Found(tuple(allowed), {} if tenants else found.unreadable)


def check_here(ctx: Request) -> None:
    """:raises BlixardError: where the call names a node that it was not sent to."""
    node = getattr(ctx.call.request, "node", "")
    if node in {"", ctx.core.node}:
        return
    if node in ctx.core.state.nodes and getattr(ctx.call.request, "replace", False):
        message = f"the VM to replace is on {ctx.core.node}, and is restored there"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="node")
    known = ", ".join(sorted(ctx.core.state.nodes))
    raise BlixardError(Code.NOT_FOUND, f"there is no node {node} (nodes: {known})", field="node")


def no_backup(ctx: Request, store: str, name: str, id_: str, *, field: str) -> BlixardError:
    """That a store does not have what is asked for."""
    what = " ".join(filter(None, ("backup", id_, name and f"of {name}")))
    where = f"store {ctx.core.backups.named(store)} on {ctx.core.node}"
    return BlixardError(Code.NOT_FOUND, f"there is no {what} in {where}", field=field)


def _resource(backup: VmBackup) -> Resource:
    labels = labels_of(backup.labels)
    return Resource("vm", backup.name, backup.tenant, backup.node, labels)


def _everyone(found: Found, store: str) -> list[VmBackup]:
    """With as much as is known of those that cannot be read."""
    rest = (VmBackup(id=one.id, name=one.name, uuid=one.uuid) for one in found.unreadable)
    return [*found.backups, *(replace(one, store=store) for one in rest)]


def _taken(backup: VmBackup, _state: ClusterState) -> Decision:
    return Decision(body=_note("taken", backup.store, [backup]))


def _note(action: str, store: str, backups: Collection[VmBackup]) -> NoteVmBackups:
    def common(values: set[str]) -> str:
        return values.pop() if len(values) == 1 else ""

    return NoteVmBackups(
        action=action,
        store=store,
        name=common({one.name for one in backups}),
        tenant=common({one.tenant for one in backups}),
        backups=tuple(one.id for one in backups),
    )
