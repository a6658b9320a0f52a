"""Updates the usage metrics of the host and its VMs when metrics are scraped."""

from __future__ import annotations

from msgspec.structs import asdict

from blixard.observability.usage_metrics import UsageMetrics
from blixard.state.cluster import ClusterState
from blixard.usage.history import HOST
from blixard.usage.recorder import UsageRecorder


async def update_usage_metrics(
    metrics: UsageMetrics, recorder: UsageRecorder, state: ClusterState, local_node: str
) -> None:
    """Read the counters now, because those of the last sample would make rates uneven."""
    counters = await recorder.read_counters()
    metrics.set(
        asdict(counters[HOST]) if counters else None,
        {
            (vm.name, vm.owner): asdict(reading)
            for uuid, reading in counters.items()
            if (vm := state.vms.get(uuid)) is not None and vm.node == local_node
        },
    )
