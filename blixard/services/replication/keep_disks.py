"""Implements RecoverVm with `keep_disks`, which accepts the rolled-back disks of a VM."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.replicated.rollbacks import KeepRolledBackDisks
from blixard.services.base.context import CallContext, Decision
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.vm.rollbacks import rolled_back_disks


async def keep_disks(ctx: CallContext, request: r.RecoverVmRequest) -> r.RecoverVmReply:
    """Accept the VM's disks if they are rolled back, and otherwise change nothing."""
    node_ctx = ctx.node_ctx
    for field in ("node", "from_node", "host_is_off", "old_disk"):
        if getattr(request, field):
            raise invalid(field, "cannot be combined with keep_disks")

    def decide(state: ClusterState) -> Decision:
        vm = node_ctx.vm(request.name)
        return Decision(body=KeepRolledBackDisks(vm.uuid) if rolled_back_disks(vm) else None)

    if request.dry_run:
        ctx.dry_run(planned := decide(node_ctx.state).body)
        changed = planned is not None
    else:
        changed = await ctx.commit(decide) is not None
    return r.RecoverVmReply(vm=views.vm(node_ctx.vm(request.name), node_ctx.state), changed=changed)
