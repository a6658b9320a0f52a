"""Resolves the backups that a call names, then authorizes the call on them.

Backups are in a store and not in the replicated state, so the request pipeline cannot look them up
when it first authorizes a call. Every handler that touches backups must pass them through
`authorize_backups`.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from blixard.backups.catalog import BackupListing, find_backups
from blixard.backups.manifest import BackupLabel
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup
from blixard.scheduler.backup import choice as backup_choice
from blixard.security.policy import Resource
from blixard.services.audit.service import record_denied
from blixard.services.base.context import CallContext
from blixard.services.base.resources import backup_resource

VmBackupKey = tuple[str, Resource]


async def resolve_backups(
    ctx: CallContext, store: str, name: str, ids: Collection[str] = ()
) -> BackupListing:
    """Find the backups of the caller's tenants that match a VM's name and a set of IDs.

    A backup matches a name if its VM had that name at the time of the backup, or has that name now.
    """
    check_local_node(ctx)
    vm = ctx.node_ctx.state.vm(name) if name else None
    uuid, wanted_ids = "" if vm is None else vm.uuid, set(ids)

    def matches(label: BackupLabel) -> bool:
        of_vm = name in {"", label.name} or label.uuid == uuid
        return of_vm and (not wanted_ids or label.id in wanted_ids)

    listing = await find_backups(ctx.node_ctx.backups, store, matches)
    tenants = ctx.call.principal.tenants
    if not tenants:
        return listing
    visible = tuple(backup for backup in listing.backups if backup.tenant in tenants)
    if wanted_ids or (name and not visible):
        hidden = {backup.uuid: backup for backup in listing.backups if backup.tenant not in tenants}
        denial = BlixardError(Code.PERMISSION_DENIED, "the backup belongs to another tenant")
        for backup in hidden.values():
            record_denied(ctx.node_ctx, replace(ctx.call, backups=(backup,)), denial)
    # The tenant of an unreadable backup is unknown, so it is hidden from every caller that is
    # limited to certain tenants.
    return listing._replace(backups=visible, unreadable={})


def with_backups(ctx: CallContext, backups: Sequence[VmBackup]) -> CallContext:
    """Return a context whose call refers to `backups`, without authorizing the call.

    Each later commit through that context is authorized on these backups.
    """
    return replace(ctx, call=replace(ctx.call, backups=tuple(backups)))


def authorize_backups(ctx: CallContext, backups: Sequence[VmBackup]) -> CallContext:
    """Authorize the call on all the backups, and return a context whose call refers to them.

    If `backups` is empty, the call is authorized on the VM name in its request.

    :raises BlixardError: PERMISSION_DENIED, which is recorded in the audit log.
    """
    for denial in backup_denials(ctx, backups).values():
        raise denial
    resolved = with_backups(ctx, backups)
    if not backups:
        resolved.reauthorize()
    return resolved


def backup_denials(
    ctx: CallContext, backups: Sequence[VmBackup]
) -> dict[VmBackupKey, BlixardError]:
    """Authorize the call on each backup, and return the denials, indexed by `authorization_key`.

    Backups with the same key share one authorization check and one audit event.
    """
    errors = {}
    for key, backup in {authorization_key(backup): backup for backup in backups}.items():
        try:
            with_backups(ctx, [backup]).reauthorize()
        except BlixardError as error:
            errors[key] = error
    return errors


def authorization_key(backup: VmBackup) -> VmBackupKey:
    """Return the attributes of a backup that authorization depends on."""
    return backup.uuid, backup_resource(backup)


def with_unreadable(listing: BackupListing, store: str) -> list[VmBackup]:
    """Return the readable and the unreadable backups of a listing.

    For an unreadable backup, only the fields that its file name contains are set.
    """
    unreadable = (
        VmBackup(id=label.id, name=label.name, uuid=label.uuid, store=store)
        for label in listing.unreadable
    )
    return [*listing.backups, *unreadable]


def check_may_act_for(ctx: CallContext, tenant: str) -> None:
    """Raise PERMISSION_DENIED, and record the denial, if the caller is limited to other tenants."""
    principal = ctx.call.principal
    if principal.tenants and tenant not in principal.tenants:
        message = f"{principal.describe()} may act only for {', '.join(principal.tenants)}"
        error = BlixardError(Code.PERMISSION_DENIED, message, field="tenant")
        record_denied(ctx.node_ctx, ctx.call, error)
        raise error


def check_local_node(ctx: CallContext) -> None:
    """Raise a BlixardError if the call names a node other than this node."""
    node = getattr(ctx.call.request, "node", "")
    if node in {"", ctx.node_ctx.node}:
        return
    if node in ctx.node_ctx.state.nodes and getattr(ctx.call.request, "replace", False):
        message = f"the VM to replace is on {ctx.node_ctx.node}, and must be restored on that node"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="node")
    node_names = ", ".join(sorted(ctx.node_ctx.state.nodes))
    raise BlixardError(
        Code.NOT_FOUND, f"there is no node {node} (nodes: {node_names})", field="node"
    )


def backup_not_found_error(
    ctx: CallContext, store: str, name: str, backup_id: str, *, field: str
) -> BlixardError:
    """Return the error for a backup that is not in the store."""
    subject = " ".join(filter(None, ("backup", backup_id, name and f"of {name}")))
    where = f"store {ctx.node_ctx.backups.resolve_name(store)} on {ctx.node_ctx.node}"
    return BlixardError(Code.NOT_FOUND, f"there is no {subject} in {where}", field=field)


def ambiguous_name_error(
    ctx: CallContext, name: str, vm: VmRecord | None, others: Sequence[VmBackup], *, field: str
) -> BlixardError:
    """Return the error for a name that matches only backups of other VMs or other clusters.

    :param vm: the VM that has the name now.
    """
    problem = f"the name {name} does not identify a single VM of this cluster"
    if vm is not None:
        problem = f"this cluster has no backup of VM {name} ({vm.uuid})"
    description = backup_choice.describe_backups(others, ctx.node_ctx.state.cluster_id)
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{problem} in store {others[0].store}. These backups match the name: {description}. "
        "To use one of them, give its ID",
        field=field,
    )
