"""Implements RebuildVm, which gives a VM a new root disk from another image."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Reason
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import MIB
from blixard.scheduler.vm.rebuild import plan_rebuild
from blixard.services.base.context import CallContext, Decision
from blixard.services.images.catalog import add_pull_advice
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.replication.old_disks import newest_old_disk
from blixard.state.tables import vms as vm_table


async def rebuild_vm(ctx: CallContext, request: r.RebuildVmRequest) -> r.RebuildVmReply:
    """Rebuild a stopped VM. A dry run accepts a running VM, so that no stop is in vain."""
    node_ctx = ctx.node_ctx
    warnings: tuple[str, ...] = ()

    def decide(state: ClusterState) -> Decision:
        nonlocal warnings
        try:
            body, warnings = plan_rebuild(state, _assumed_vm(ctx, request), request.image)
        except BlixardError as error:
            add_pull_advice(ctx, error, request.image)
            raise
        return Decision(body=body)

    if request.dry_run:
        planned = decide(node_ctx.state).body
        changed = planned is not None
        assumed = vm_table.put(node_ctx.state_machine.state, _assumed_vm(ctx, request))
        try:
            ctx.dry_run(planned, planned_on=assumed)
        except BlixardError as error:
            if error.reason != Reason.VM_NOT_STOPPED:
                raise
    else:
        changed = await ctx.commit(decide) is not None
    vm, state = node_ctx.vm(request.name), node_ctx.state
    kept = newest_old_disk(state, vm.uuid, vm.node) if changed and not request.dry_run else None
    return r.RebuildVmReply(changed, views.vm(vm, state), kept.id if kept else "", warnings)


def _assumed_vm(ctx: CallContext, request: r.RebuildVmRequest) -> VmRecord:
    """Return the VM, in a dry run with the disk size that the caller is about to set."""
    vm, size_mib = ctx.node_ctx.vm(request.name), request.assumed_disk_mib
    if not request.dry_run or size_mib <= vm.spec.disk_mib:
        return vm
    return replace(vm, spec=replace(vm.spec, disk_mib=size_mib), disk_bytes=size_mib * MIB)
