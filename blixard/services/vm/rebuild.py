"""Implements RebuildVm, which gives a VM a new root disk from another image."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Reason
from blixard.scheduler.vm.rebuild import plan_rebuild
from blixard.services.base.context import CallContext, Decision
from blixard.services.images.catalog import add_pull_advice
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.replication.old_disks import newest_old_disk


async def rebuild_vm(ctx: CallContext, request: r.RebuildVmRequest) -> r.RebuildVmReply:
    """Rebuild a stopped VM. A dry run accepts a running VM, so that no stop is in vain."""
    node_ctx = ctx.node_ctx
    warnings: tuple[str, ...] = ()

    def decide(state: ClusterState) -> Decision:
        nonlocal warnings
        try:
            body, warnings = plan_rebuild(state, node_ctx.vm(request.name), request.image)
        except BlixardError as error:
            add_pull_advice(ctx, error, request.image)
            raise
        return Decision(body=body)

    if request.dry_run:
        planned = decide(node_ctx.state).body
        changed = planned is not None
        try:
            ctx.dry_run(planned)
        except BlixardError as error:
            if error.reason != Reason.VM_NOT_STOPPED:
                raise
    else:
        changed = await ctx.commit(decide) is not None
    vm, state = node_ctx.vm(request.name), node_ctx.state
    kept = newest_old_disk(state, vm.uuid, vm.node) if changed and not request.dry_run else None
    return r.RebuildVmReply(changed, views.vm(vm, state), kept.id if kept else "", warnings)
