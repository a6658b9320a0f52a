"""Answers questions about usage from this node's own samples."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from blixard.hypervisor.host.check import check_uuid
from blixard.model import requests as r
from blixard.services.base.context import CallContext
from blixard.usage.history import HOST

_LOADS: Mapping[r.UsageOrder, Callable[[r.Usage], float]] = {
    r.UsageOrder.NAME: lambda usage: 0,
    r.UsageOrder.CPU: lambda usage: usage.cpu_percent * usage.cpus,
    r.UsageOrder.MEMORY: lambda usage: usage.memory_used_bytes,
    r.UsageOrder.DISK: lambda usage: (
        usage.disk_read_bytes_per_second + usage.disk_write_bytes_per_second
    ),
    r.UsageOrder.NETWORK: lambda usage: (
        usage.network_receive_bytes_per_second + usage.network_transmit_bytes_per_second
    ),
}


def first_in_order(
    vms: Iterable[r.VmUsage], order: r.UsageOrder, limit: int
) -> tuple[r.VmUsage, ...]:
    """Sort the VMs and return the first `limit` VMs, or all VMs if `limit` is 0."""
    load = _LOADS[order]
    return tuple(sorted(vms, key=lambda vm: (-load(vm.usage), vm.name))[: limit or None])


async def get_local_usage(
    ctx: CallContext, request: r.GetLocalUsageRequest
) -> r.GetLocalUsageReply:
    """Return the history that this node has recorded for its host or for a VM."""
    subject = check_uuid(request.vm_uuid) if request.vm_uuid else HOST
    return await ctx.node_ctx.usage.read_history(subject, request.range)


async def list_local_usage(
    ctx: CallContext, request: r.ListLocalUsageRequest
) -> r.ListLocalUsageReply:
    """Return the newest samples of this node's host, and of its VMs that match every filter."""
    samples, state = ctx.node_ctx.usage.newest, ctx.node_ctx.state
    names, tenants = set(request.vm_names), request.tenants
    vms = [
        r.VmUsage(name=vm.name, uuid=uuid, usage=usage)
        for uuid, usage in (() if request.hosts_only else samples.items())
        if (vm := state.vms.get(uuid)) is not None
        and vm.node == usage.node
        and (not names or vm.name in names)
        and (not tenants or vm.owner in tenants)
    ]
    return r.ListLocalUsageReply(
        host=samples.get(HOST),
        vms=first_in_order(vms, request.order, request.limit),
        total_vms=len(vms),
    )
