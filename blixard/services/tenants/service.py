"""Implements GetTenant. Each kind of resource is authorized as its list call."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from msgspec.structs import replace

from blixard.aiokit.pacing import compute_in_bulk
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.governing import TenantResource
from blixard.model.requests.policies import GetTenantReply, GetTenantRequest
from blixard.model.tenant import DEFAULT, SHARED
from blixard.model.vm_backup import VmBackup
from blixard.schema.methods import BY_KEY
from blixard.services.access.policies_quotas import check_tenant_is_visible
from blixard.services.backup.access import VmBackupKey, authorization_key
from blixard.services.base.context import CallContext
from blixard.services.base.resources import current_vm, resource_of
from blixard.services.replication.recovery_points import search_backups
from blixard.services.tenants.implied import implied_removals
from blixard.services.tenants.postponed import postpone, postpone_while_active, resources_in_use
from blixard.services.tenants.resources import LISTS, Holdings, trash_resources, valid_tokens
from blixard.services.tenants.trash import search_trash
from blixard.state.access.ownership import BACKUPS, FATES, AtRemoval

SEARCH_SECONDS = 20.0
WARNING_SECONDS = 2.0
"""A slow store must not hold up the creation of a token."""
_DATA_TABLES = ("schedules", "deleted_vms", "old_disks", "volumes", BACKUPS)


async def get_tenant(ctx: CallContext, request: GetTenantRequest) -> GetTenantReply:
    """List a tenant's resources, in the order of their removal."""
    check_tenant_is_visible(ctx, request.tenant)
    if request.plan_removal and request.tenant in {DEFAULT, SHARED}:
        raise invalid("tenant", f"{request.tenant} is built in, and cannot be removed")
    if request.plan_removal and ctx.call.principal.tenants:  # The commands name other tenants.
        message = "only a caller without a tenant restriction can plan the removal of a tenant"
        raise BlixardError(Code.PERMISSION_DENIED, message, field="plan_removal")
    tables = [table for table, fates in FATES.items() if fates.removal is AtRemoval.PLANNED]
    list_unused = BY_KEY["UnusedDataService/ListUnusedData"]
    with_trash = ctx.denial(list_unused, list_unused.request()) is None
    return await _find(ctx, request, tables, SEARCH_SECONDS, with_trash=with_trash)


async def leftover_warning(ctx: CallContext, tenant: str) -> str:
    """Return a warning if a new token would inherit data from a team that seems to be gone."""
    state = ctx.node_ctx.state
    if valid_tokens(state, tenant, ctx.node_ctx.now_ms()) or any(
        group.tenant == tenant for group in state.visible_vm_counts()
    ):
        return ""
    found = await _find(ctx, GetTenantRequest(tenant), _DATA_TABLES, WARNING_SECONDS)
    kinds = ", ".join(sorted({each.kind.replace("_", " ") for each in found.resources}))
    return kinds and (
        f"tenant {tenant} had no token and no VM, but the new token can use what the tenant still "
        f"owns ({kinds}): see 'blixard tenant show {tenant}'"
    )


async def _find(
    ctx: CallContext,
    request: GetTenantRequest,
    tables: Sequence[str],
    seconds: float,
    *,
    with_trash: bool = False,
) -> GetTenantReply:
    node_ctx, tenant = ctx.node_ctx, request.tenant
    allowed = [table for table in tables if _may_list(ctx, table, tenant)]
    backups, warnings = await _backups(ctx, tenant, seconds) if BACKUPS in allowed else ([], [])
    if denied := [table.replace("_", " ") for table in tables if table not in allowed]:
        warnings.append(f"the list omits what the caller may not list: {', '.join(denied)}")
    trash, trash_warnings = await search_trash(node_ctx, tenant) if with_trash else ([], [])
    warnings += trash_warnings
    state, now_ms, caller_tenants = node_ctx.state, node_ctx.now_ms(), ctx.call.principal.tenants

    def resources() -> tuple[TenantResource, ...]:
        in_use = resources_in_use(state, tenant) if request.plan_removal else {}
        implied = implied_removals(state, tenant, now_ms, allowed) if request.plan_removal else ()
        held = Holdings(
            state, tenant, caller_tenants, now_ms, node_ctx.node, backups, in_use, implied
        )
        lists = (*(LISTS[table][1](held) for table in allowed), trash_resources(held, trash))
        plan = [
            postpone(found, in_use.get((found.kind, found.name), ""))
            for listed in lists
            for found in sorted(listed, key=lambda each: (each.name, each.detail))
        ]
        if request.plan_removal:
            return tuple(postpone_while_active(plan))
        return tuple(replace(found, removal=()) for found in plan)

    return GetTenantReply(await compute_in_bulk(resources), tuple(warnings))


def _may_list(ctx: CallContext, table: str, tenant: str) -> bool:
    method = BY_KEY[LISTS[table][0]]
    fields = {"tenant": tenant} if "tenant" in method.request.__struct_fields__ else {}
    return ctx.denial(method, method.request(**fields)) is None


async def _backups(
    ctx: CallContext, tenant: str, seconds: float
) -> tuple[list[VmBackup], list[str]]:
    """Return the tenant's backups that no policy hides, and the warnings about missing backups."""
    found = await search_backups(ctx.node_ctx, lambda label: True, seconds)

    def group() -> dict[VmBackupKey, list[VmBackup]]:
        groups: dict[VmBackupKey, list[VmBackup]] = {}
        for backup in found.backups:
            if backup.tenant == tenant:
                groups.setdefault(authorization_key(backup), []).append(backup)
        return groups

    visible, warnings = list[VmBackup](), set(found.store_warnings)
    for (uuid, recorded), backups in (await compute_in_bulk(group)).items():
        vm = current_vm(ctx.node_ctx.state, uuid)
        resources = (recorded,) if vm is None else (recorded, resource_of(vm))
        if any(ctx.is_forbidden(LISTS[BACKUPS][0], resource) for resource in resources):
            warnings.add("some backups are not listed, because policies deny access")
        else:
            visible += backups
        await asyncio.sleep(0)  # Policies are slow, and a tenant can have thousands of VMs.
    if found.unreadable and not ctx.call.principal.tenants:
        warnings.add("some backups are damaged, and their tenant is unknown")
    return visible, sorted(warnings)
