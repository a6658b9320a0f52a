"""Updates the usage metrics of the host and its VMs when metrics are scraped."""

from __future__ import annotations

from msgspec.structs import asdict

from blixard.aiokit.pacing import compute
from blixard.model.requests import ListDiskSpaceRequest
from blixard.model.vm import VmSpec
from blixard.model.volume import MIB
from blixard.observability.usage_metrics import UsageMetrics
from blixard.services.base.node_context import NodeContext
from blixard.services.usage.disk_space import measure
from blixard.services.usage.gathering import Gatherer
from blixard.state.cluster import ClusterState
from blixard.state.pools.space_users import select
from blixard.usage.history import HOST
from blixard.usage.recorder import UsageRecorder

_BYTES_PER_MBIT = 125_000


async def update_usage_metrics(
    metrics: UsageMetrics, recorder: UsageRecorder, state: ClusterState, local_node: str
) -> None:
    """Set the usage metrics from a fresh reading of the counters.

    The recorder's last periodic sample is not used, because its age differs from scrape to scrape.
    Prometheus assigns the time of the scrape to each value, so the computed rates would fluctuate.
    """
    counters = await recorder.read_counters()
    metrics.set(
        asdict(counters[HOST]) if counters else None,
        {
            (vm.name, vm.owner): asdict(reading) | _limits(vm.spec)
            for uuid, reading in counters.items()
            if (vm := state.vms.get(uuid)) is not None and vm.node == local_node
        },
    )


async def update_disk_space_metrics(metrics: UsageMetrics, node_ctx: NodeContext) -> None:
    """Set the space of this node's disks, snapshots and replicas."""
    users = await compute(select, node_ctx.state, ListDiskSpaceRequest(node=node_ctx.node))
    entries, _ = await measure(node_ctx, users, Gatherer())
    metrics.set_disk_space(entries)


def _limits(spec: VmSpec) -> dict[str, float]:
    """Return the limits that a VM has, in the units of the usage counters."""
    limits = {
        "cpu_limit": spec.cpu_limit,
        "disk_limit_bytes_per_second": spec.disk_limit_mib_per_second * MIB,
        "disk_limit_operations_per_second": spec.disk_limit_iops,
        "network_limit_bytes_per_second": spec.network_limit_mbit_per_second * _BYTES_PER_MBIT,
    }
    return {name: limit for name, limit in limits.items() if limit}
