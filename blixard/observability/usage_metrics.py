"""Defines the metrics for the usage of this node's host and of the VMs that run on the host."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from blixard.model.requests import DiskSpace, DiskSpaceKind

Reading = Mapping[str, float]
"""The fields of `blixard.hypervisor.contract.usage.UsageCounters` and the I/O limits, by name."""

# Each name is a field of a reading, followed by _total for a counter.
_HOST = {
    "cpus": "Online CPUs of this host.",
    "cpu_seconds_total": "Time that this host's CPUs were busy, summed over the CPUs.",
    "memory_used_bytes": "Memory of this host that is not available for new work.",
    "memory_total_bytes": "Memory of this host.",
    "disk_read_bytes_total": "Bytes read from this host's physical disks.",
    "disk_written_bytes_total": "Bytes written to this host's physical disks.",
    "network_received_bytes_total": "Bytes received on this host's physical interfaces.",
    "network_transmitted_bytes_total": "Bytes transmitted on this host's physical interfaces.",
    "storage_used_bytes": "Used space on the file system of the data directory.",
    "storage_total_bytes": "Used plus available space on the file system of the data directory.",
}
_VM = {
    "cpus": "Virtual CPUs of a running VM.",
    "cpu_seconds_total": "Host CPU time that a VM has used, including QEMU's own threads.",
    "cpu_wait_seconds_total": "Time that a VM's virtual CPUs have waited for a host CPU, summed.",
    "cpu_limit": "A VM's CPU limit in CPUs, if it has one.",
    "memory_used_bytes": "Host memory that a VM occupies, including QEMU's own memory.",
    "memory_total_bytes": "Memory that a VM's guest currently has.",
    "disk_read_bytes_total": "Bytes that a VM has read from the host's storage.",
    "disk_written_bytes_total": "Bytes that a VM has written to the host's storage.",
    "network_received_bytes_total": "Bytes received by a VM, excluding user-mode networking.",
    "network_transmitted_bytes_total": "Bytes sent by a VM, excluding user-mode networking.",
    "disk_limit_bytes_per_second": "A VM's disk rate limit, if it has one.",
    "disk_limit_operations_per_second": "A VM's disk IOPS limit, if it has one.",
    "network_limit_bytes_per_second": "A VM's rate limit per network interface, if it has one.",
}
_DISK = {"used_bytes": "Space of a volume or a root disk (no volume label), with its snapshots."}
_SNAPSHOT = {"used_bytes": "Space that the deletion of a VM's snapshot would free."}
_REPLICA = {"used_bytes": "Space of the replica of another node's VM."}


class UsageMetrics:
    """The usage metrics within `Metrics`. A VM has load series only while it runs here."""

    def __init__(self, registry: CollectorRegistry, node: str) -> None:
        self._node = node
        self._host = _ReadingCollector("blixard_host", _HOST, ("node",))
        self._vms = _ReadingCollector("blixard_vm", _VM, ("node", "vm", "tenant"))
        registry.register(self._host)
        registry.register(self._vms)
        labels = ("node", "vm", "tenant", "pool")
        self._disks = _ReadingCollector("blixard_disk", _DISK, (*labels, "volume"))
        self._snapshots = _ReadingCollector("blixard_snapshot", _SNAPSHOT, (*labels, "snapshot"))
        self._replicas = _ReadingCollector("blixard_replica", _REPLICA, labels)
        for collector in (self._disks, self._snapshots, self._replicas):
            registry.register(collector)

    def set(self, host: Reading | None, vms: Mapping[tuple[str, str], Reading]) -> None:
        """Replace all readings.

        :param vms: the readings of the VMs, by name and tenant.
        """
        self._host.readings = {} if host is None else {(self._node,): host}
        self._vms.readings = {(self._node, *labels): reading for labels, reading in vms.items()}

    def set_disk_space(self, entries: Iterable[DiskSpace]) -> None:
        """Replace the space of this node's disks, snapshots and replicas, also of stopped VMs."""
        disks: dict[tuple[str, ...], Reading] = {}
        snapshots, replicas = disks.copy(), disks.copy()
        for entry in entries:
            labels = (self._node, entry.vm, entry.tenant, entry.pool)
            reading = {"used_bytes": entry.used_bytes} if entry.measured_at_ms else {}
            if entry.kind is DiskSpaceKind.REPLICA:
                replicas[labels] = reading
            elif entry.kind is DiskSpaceKind.SNAPSHOT:
                snapshots[*labels, entry.name] = reading
            else:
                disks[*labels, entry.name] = reading
        self._disks.readings, self._snapshots.readings = disks, snapshots
        self._replicas.readings = replicas


class _ReadingCollector(Collector):
    """Exports `readings`, which are keyed by their label values."""

    def __init__(self, prefix: str, metrics: Mapping[str, str], labels: tuple[str, ...]) -> None:
        self._prefix = prefix
        self._metrics = metrics
        self._labelnames = labels  # the manual's generator reads this attribute by name
        self.readings: Mapping[tuple[str, ...], Reading] = {}

    def describe(self) -> Iterator[Metric]:
        return self.collect()

    def collect(self) -> Iterator[Metric]:
        for name, description in self._metrics.items():
            field = name.removesuffix("_total")
            kind = GaugeMetricFamily if field == name else CounterMetricFamily
            family = kind(f"{self._prefix}_{name}", description, labels=self._labelnames)
            for values, reading in self.readings.items():
                if field in reading:
                    family.add_metric(values, reading[field])
            yield family
