"""Implements ListRecoveryPoints, which shows only the backups that the caller may see."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.recovery_point import (
    SEARCH_SECONDS,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.lost_disks import refresh_lost_disks
from blixard.scheduler.backup.choice import candidates_for_copy, successor_backup
from blixard.services.backup.access import (
    authorization_key,
    authorize_backups,
    backup_denials,
    check_local_node,
)
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.base.resources import backup_resource, resource_of
from blixard.services.problems.facts import Facts
from blixard.services.problems.observations import Observer
from blixard.services.problems.strays import survivor_advice
from blixard.services.replication.recovery_points import backups_of, ranked_reply, search_backups
from blixard.services.usage.gathering import Gatherer
from blixard.state.vm.firmware_state import (
    lost_firmware,
    restore_command,
)
from blixard.state.vm.lost_disks import lost_disks

_LIST_BACKUPS = "VmService/ListVmBackups"
_DISK_CHECK_SECONDS = 2.0


async def list_recovery_points(
    ctx: CallContext, request: r.ListRecoveryPointsRequest
) -> r.ListRecoveryPointsReply:
    """List the recovery points of a VM, or the backups of a VM that no longer exists."""
    check_local_node(ctx)
    node_ctx, tenants = ctx.node_ctx, ctx.call.principal.tenants
    if (vm := node_ctx.state.vm(request.name)) is not None and not lost_disks(vm):
        await refresh_lost_disks(node_ctx.backup_ports, vm, _DISK_CHECK_SECONDS)
        vm = node_ctx.state.vms.get(vm.uuid, vm)
    by_name = vm is None or node_ctx.state.restore_pause is not None
    uuid = "" if vm is None else vm.uuid
    found = await search_backups(
        node_ctx,
        lambda label: label.uuid == uuid or (by_name and label.name == request.name),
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
        backups = backups_of(node_ctx, vm, visible)
    allowed = _allowed_backups(ctx, vm, backups)
    # The tenant of an unreadable backup is unknown.
    warnings = [] if tenants else list(found.unreadable)
    if len(allowed) < len(backups):
        warnings.append("some backups are not listed, because policies deny access")
    if len(backups) < len(visible):
        warnings.append(
            f"some backups named {request.name} belong to another VM or cluster, and are ignored: "
            f"see 'blixard vm backup list {request.name}'"
        )
    if advice := await _find_survivor(node_ctx, vm) if vm and lost_disks(vm) else "":
        warnings.append(f"the list may lack the newest copy: {advice}")
    if vm is not None and lost_firmware(vm) and not lost_disks(vm):
        warnings.append(
            f"'{restore_command(vm)}' restores the lost firmware state, and keeps the disks"
        )
    reply = ranked_reply(node_ctx, vm, found._replace(backups=allowed), warnings)
    reply = replace(reply, survivor=advice)
    successor = None if vm is None else successor_backup(node_ctx.state, vm, visible)
    if successor is None or not _allowed_backups(ctx, vm, [successor]):
        return reply
    warning = (
        f"another VM took the name {successor.name} after the state backup, and has the newer "
        f"backup {successor.id} in {successor.store}"
    )
    return replace(reply, successor_uuid=successor.uuid, warnings=(*reply.warnings, warning))


async def _find_survivor(node_ctx: NodeContext, vm: VmRecord) -> str:
    """Return how to get a lost disk back that has moved since a state backup; otherwise ''."""
    requests = dict.fromkeys(node_ctx.state.members, r.GetNodeObservationsRequest())
    replies = await Gatherer().ask_peers(node_ctx, requests)
    replies[node_ctx.node] = await Observer().observe(node_ctx, "")
    facts = Facts(
        state=node_ctx.state,
        node=node_ctx.node,
        now_ms=node_ctx.now_ms(),
        observations={node: reply for node, reply in replies.items() if reply is not None},
    )
    current = facts.state.vms.get(vm.uuid)
    advice = "" if current is None else survivor_advice(facts, current)
    return advice and facts.privileged(advice)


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
