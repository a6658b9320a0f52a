"""Says which backups a transfer moves, and which stay. Only the stores know all of their owners."""

from __future__ import annotations

from collections import Counter

from blixard.model.recovery_point import SEARCH_SECONDS
from blixard.scheduler.plan import current_name
from blixard.scheduler.vm.update import DesiredVm
from blixard.services.base.context import CallContext
from blixard.services.replication.recovery_points import search_backups
from blixard.state.backup.coverage import recent_backups
from blixard.state.vm.backup_transfers import is_done


async def transfer_warnings(ctx: CallContext, desired: DesiredVm) -> tuple[str, ...]:
    """Return the warnings for a change that has yet to be committed.

    Finding nothing is no error, because other nodes can have other stores.
    """
    state, source = ctx.node_ctx.state, desired.backups_from
    if not (source or desired.new_tenant) or (vm := state.vm(current_name(state, desired))) is None:
        return ()
    target, uuid = desired.new_tenant or vm.owner, vm.uuid
    if target == vm.owner:
        if source in {"", target}:
            return ()
        if is_done(state, vm, source):
            return (f"tenant {source} has no backups of VM {vm.name} left to transfer",)
    found = await search_backups(ctx.node_ctx, lambda label: label.uuid == uuid, SEARCH_SECONDS)
    owners = {each.id: each.tenant for each in found.backups if each.cluster_id == state.cluster_id}
    backups, warnings = Counter(owners.values()), []
    if source not in {"", target}:
        disks = sum((disk.vm, disk.owner) == (uuid, source) for disk in state.old_disks.values())
        warnings.append(
            f"tenant {source} loses its copies of VM {vm.name} to tenant {target} "
            f"(backups: {backups[source]}, old disks: {disks})"
            if backups[source] or disks
            else f"nothing was found to transfer: tenant {source} has no old disk of VM {vm.name}, "
            f"and no backup in the stores that node {ctx.node_ctx.node} has read"
        )
    # The plan has its own warning about the recorded backups of the present tenant.
    reported = {source, target, *([vm.owner] if recent_backups(state, vm) else [])}
    visible = set(ctx.call.principal.tenants or backups)
    warnings += (
        f"backups of VM {vm.name} stay with tenant {tenant}: transfer them with "
        f"'blixard vm update {desired.new_name or vm.name} --backups-from {tenant}'"
        for tenant in sorted((backups.keys() & visible) - reported)
    )
    if source and (unread := sorted((*found.errors, *found.slow_stores))):
        warnings.append(f"the backups in {', '.join(unread)} could not be counted")
    return tuple(warnings)
