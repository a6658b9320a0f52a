"""Defines the names, labels and units of the daemon's Prometheus metrics.

Label values must come from small fixed sets (transports, RPC methods, error codes, VM states,
nodes) and never from caller input, because each new combination creates a permanent time series.
The per-VM usage metrics are an exception. Their series are removed when the VM stops or leaves the
node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import cache, partial
from itertools import product

from msgspec import UNSET
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, Info
from prometheus_client.exposition import generate_latest
from prometheus_client.process_collector import ProcessCollector

from blixard.model.operation import (
    DataPath,
    MigrationWay,
    OperationKind,
    OperationRecord,
    OperationState,
)
from blixard.model.transfer import Carrier, Transfer, TransferPhase
from blixard.model.vm import VmState
from blixard.observability.backup_store_metrics import BackupStoreMetrics
from blixard.observability.balancing_metrics import BalancingMetrics
from blixard.observability.bulk_metrics import BulkMetrics
from blixard.observability.drill_metrics import DrillMetrics
from blixard.observability.fencing_metrics import FencingMetrics
from blixard.observability.ha_metrics import HaMetrics
from blixard.observability.internal_errors import InternalErrors
from blixard.observability.lease_metrics import LeaseMetrics
from blixard.observability.loop_stalls import LoopStalls
from blixard.observability.notification_metrics import NotificationMetrics
from blixard.observability.offsite_metrics import OffsiteMetrics
from blixard.observability.path_metrics import PathMetrics
from blixard.observability.pool_metrics import PoolMetrics
from blixard.observability.problem_metrics import ProblemMetrics
from blixard.observability.replication_metrics import ReplicationMetrics
from blixard.observability.schedule_metrics import ScheduleMetrics
from blixard.observability.trash_metrics import TrashMetrics
from blixard.observability.usage_metrics import UsageMetrics

_REQUEST_SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30)
_MIGRATION_SECONDS = (1, 2.5, 5, 10, 20, 40, 60, 120, 300, 600, 1800, 3600, 7200)
_DOWNTIME_SECONDS = (0.05, 0.1, 0.2, 0.3, 0.5, 0.75, 1, 2, 3, 5, 10, 30)
_COMMIT_SECONDS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5)


class Metrics:
    """The metrics of one daemon. A separate registry lets several daemons share a process.

    Includes the process metrics: ``blixard_process_start_time_seconds``, CPU, memory and open
    files.
    """

    def __init__(self, *, version: str, node: str) -> None:
        self.registry = CollectorRegistry()
        ProcessCollector(namespace="blixard", registry=self.registry)
        build = Info("blixard_build", "Version and node of this daemon.", registry=self.registry)
        build.info({"version": version, "node": node})
        self.requests = Counter(
            "blixard_requests_total",
            "API requests handled, by result code.",
            ("wire", "service", "method", "code"),
            registry=self.registry,
        )
        self.request_seconds = Histogram(
            "blixard_request_seconds",
            "Time from the arrival of a request to the end of its response.",
            ("wire", "service", "method"),
            buckets=_REQUEST_SECONDS,
            registry=self.registry,
        )
        self.peers_refused = Counter(
            "blixard_peers_refused_total",
            "Connections rejected by the cluster listener, by reason.",
            ("reason",),
            registry=self.registry,
        )
        self.proposals = Counter(
            "blixard_consensus_proposals_total",
            "Commands proposed on this node, by result code.",
            ("code",),
            registry=self.registry,
        )
        self.applied_index = Gauge(
            "blixard_consensus_applied_index",
            "Index of the last log entry applied to the state.",
            registry=self.registry,
        )
        self.state_checked_index = Gauge(
            "blixard_state_checked_index",
            "Log index at which this node last hashed its state for comparison, or 0.",
            registry=self.registry,
        )
        self.flush_seconds = Histogram(
            "blixard_consensus_flush_seconds",
            "Time to write a batch of the Raft log and flush it to the device.",
            ("device",),
            buckets=(*_COMMIT_SECONDS, 5, 10),
            registry=self.registry,
        )
        self.commit_seconds = Histogram(
            "blixard_consensus_commit_seconds",
            "Time from a proposal to its durable commit.",
            buckets=_COMMIT_SECONDS,
            registry=self.registry,
        )
        self.cluster = ClusterMetrics(self.registry)
        self.node = NodeMetrics(self.registry)
        self.schedules = ScheduleMetrics(self.registry)
        self.offsite = OffsiteMetrics(self.registry)
        self.backup_stores = BackupStoreMetrics(self.registry)
        self.drills = DrillMetrics(self.registry)
        self.pools = PoolMetrics(self.registry)
        self.bulk = BulkMetrics(self.registry)
        self.trash = TrashMetrics(self.registry)
        self.problems = ProblemMetrics(self.registry)
        self.internal_errors = InternalErrors(self.registry)
        self.stalls = LoopStalls(self.registry)
        self.token_expiry = Gauge(
            "blixard_token_end_timestamp_seconds",
            "Unix time at which a token or client certificate with a lifetime of over 7 days "
            "expires.",
            ("id",),
            registry=self.registry,
        )
        self.notifications = NotificationMetrics(self.registry)
        self.images_damaged = Gauge(
            "blixard_images_damaged",
            "Images whose replica on this node is damaged or missing.",
            registry=self.registry,
        )
        self.image_scrub_bytes = Counter(
            "blixard_image_scrub_bytes_total",
            "Bytes of stored images read by scrubs.",
            registry=self.registry,
        )
        self.image_transfers = ImageTransferMetrics(self.registry)
        self.migrations = MigrationMetrics(self.registry)
        self.balancing = BalancingMetrics(self.registry)
        self.replication = ReplicationMetrics(self.registry)
        self.ha = HaMetrics(self.registry)
        self.fencing = FencingMetrics(self.registry)
        self.lease = LeaseMetrics(self.registry)
        self.transports = TransportMetrics(self.registry)
        self.paths = PathMetrics(self.registry)
        self.usage = UsageMetrics(self.registry, node)
        # Looking up a series by its labels costs more than updating it. Caching is safe because
        # these series are never removed.
        self._requests = cache(self.requests.labels)
        self._request_seconds = cache(self.request_seconds.labels)
        self._proposals = cache(self.proposals.labels)

    def observe_request(
        self, *, transport: str, service: str, method: str, code: str, seconds: float
    ) -> None:
        """Count one answered request.

        :param code: ``ok`` or an error code's value.
        """
        self._requests(transport, service, method, code).inc()
        self._request_seconds(transport, service, method).observe(seconds)
        if code == "internal":
            self.internal_errors.record(f"{service}/{method}")

    def count_proposal(self, code: str) -> None:
        """Count one proposal.

        :param code: ``ok`` or an error code's value.
        """
        self._proposals(code).inc()

    def set_vms(self, by_state: Mapping[str, int]) -> None:
        """Set the number of VMs in each state. A state that is no longer listed is set to 0."""
        _set_by_vm_state(self.cluster.vms, by_state)

    def render(self) -> bytes:
        """Return all metrics in the Prometheus text format."""
        return generate_latest(self.registry)


def _set_by_vm_state(gauge: Gauge, by_state: Mapping[str, int]) -> None:
    """Set a series for every VM state, so that alert rules need not handle missing series."""
    for state in VmState:
        gauge.labels(state.value).set(by_state.get(state.value, 0))


class ClusterMetrics:
    """Cluster-wide metrics. Every node reports the same values, so aggregate with max, not sum."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._images = Gauge("blixard_cluster_images", "Images in the cluster.", registry=registry)
        self._image_bytes = Gauge(
            "blixard_cluster_image_bytes",
            "Total bytes of the cluster's images, not counting replicas.",
            registry=registry,
        )
        self.vms = Gauge(
            "blixard_cluster_vms",
            "VMs in the cluster by state.",
            ("state",),
            registry=registry,
        )
        self._operations = Gauge(
            "blixard_cluster_operations",
            "Operations in the cluster state, by kind and state.",
            ("kind", "state"),
            registry=registry,
        )
        self.old_disks = Gauge(
            "blixard_cluster_old_disks",
            "Old disks that are not yet deleted. An old disk is the set of files that a VM left on "
            "its former node in a failover.",
            registry=registry,
        )
        self.old_disk_bytes = Gauge(
            "blixard_cluster_old_disk_bytes",
            "Bytes of the disks that VMs left on their former nodes in failovers, as reported by "
            "those nodes.",
            registry=registry,
        )
        self.maintenance_locked = Gauge(
            "blixard_cluster_maintenance_locked",
            "1 while an owner holds the maintenance lock.",
            registry=registry,
        )
        self.restore_paused = Gauge(
            "blixard_cluster_restore_paused",
            "1 while backups and cleanup are paused after a state restore.",
            registry=registry,
        )
        self.deleted_vms = Gauge(
            "blixard_cluster_deleted_vms",
            "Deleted VMs whose files the cluster still has.",
            registry=registry,
        )
        self.deleted_vm_bytes = Gauge(
            "blixard_cluster_deleted_vm_bytes",
            "Bytes that the files of deleted VMs use.",
            registry=registry,
        )
        self.split_brains = Gauge(
            "blixard_cluster_split_brains",
            "Failovers after which the guest kept running on its former node. Each counts until "
            "the disks on that node are deleted.",
            registry=registry,
        )

    def set_images(self, count: int, size_bytes: int) -> None:
        """Set the number of images, and the bytes of their contents."""
        self._images.set(count)
        self._image_bytes.set(size_bytes)

    def set_operations(self, counts: Mapping[tuple[OperationKind, OperationState], int]) -> None:
        """Set the number of operations of each kind in each state."""
        for kind, state in product(OperationKind, OperationState):
            self._operations.labels(kind.value, state.value).set(counts.get((kind, state), 0))


class NodeMetrics:
    """Metrics of this node: VMs, image store, leadership, certificates and clock offsets."""

    def __init__(self, registry: CollectorRegistry) -> None:
        gauge = partial(Gauge, registry=registry)
        self._vms = gauge("blixard_node_vms", "VMs on this node by state.", ("state",))
        self.crash_restarts = Counter(
            "blixard_vm_crash_restarts_total",
            "Guests that this node has restarted after a crash.",
            registry=registry,
        )
        self.unhealthy = gauge(
            "blixard_node_unhealthy",
            "1 while a component of this node (hypervisor or data_disk) has a fault, otherwise 0.",
            ("component",),
        )
        self.link_faults = gauge(
            "blixard_node_link_fault",
            "1 for each faulty link from this node to an address of a peer. The role is preferred, "
            "standby or migration, and the fault is down, loss or large_packets.",
            ("peer", "address", "role", "fault"),
        )
        self.devices = gauge(
            "blixard_node_devices",
            "Usable host devices of this node, by device class and by state: free or assigned.",
            ("device_class", "state"),
        )
        self.failed_networks = gauge(
            "blixard_node_failed_networks", "Cluster networks that this node could not update."
        )
        self.gateway_bytes = Counter(
            "blixard_node_gateway_bytes_total",
            "Bytes between this node's guests and their network's gateway, outbound or inbound.",
            ("network", "direction"),
            registry=registry,
        )
        self.filtered_interfaces = gauge(
            "blixard_node_filtered_interfaces",
            "Guest interfaces on this node that security groups filter.",
        )
        self.security_groups_outdated = gauge(
            "blixard_node_security_groups_outdated",
            "1 if this node could not apply the current security groups.",
        )
        self.streaming_vms = gauge(
            "blixard_node_streaming_vms", "VMs on this node whose image is still arriving."
        )
        self.live_copies = gauge(
            "blixard_node_live_copies", "Live restores and live imports in progress on this node."
        )
        self.stalled_live_copies = gauge(
            "blixard_node_stalled_live_copies",
            "Live restores and live imports that report an error.",
        )
        self.live_copy_remaining = gauge(
            "blixard_node_live_copy_remaining_bytes",
            "Data that this node's live restores and live imports have yet to copy.",
        )
        self.streaming_resumes = Counter(
            "blixard_vm_streaming_resumes_total",
            "Resumes of guests that had paused because a read failed while the node was still "
            "fetching their image.",
            registry=registry,
        )
        self.store_used = gauge(
            "blixard_store_used_bytes", "Disk space used by images on this node, in bytes."
        )
        self.store_free = gauge(
            "blixard_store_free_bytes",
            "Bytes available for more images on this node, limited by the disk and by "
            "p2p.max_cache_size_gb.",
        )
        self.is_leader = gauge(
            "blixard_consensus_is_leader", "1 if this node is the leader, otherwise 0."
        )
        self.has_leader = gauge(
            "blixard_consensus_has_leader", "1 if this node knows the current leader, otherwise 0."
        )
        self.certificate_expiry = gauge(
            "blixard_certificate_end_timestamp_seconds",
            "Unix time at which a certificate expires: node, ca or browser.",
            ("certificate",),
        )
        self.clock_offset = gauge(
            "blixard_clock_offset_seconds",
            "Offset of a member's clock from the majority of voters, as observed by this node; "
            "positive if ahead.",
            ("member",),
        )

    def set_vms(self, by_state: Mapping[str, int]) -> None:
        """Set the number of this node's VMs in each state."""
        _set_by_vm_state(self._vms, by_state)


_FINAL_PHASES = (TransferPhase.DONE, TransferPhase.FAILED, TransferPhase.CANCELLED)


def _bytes_by_carrier(carrier: Carrier, transfer: Transfer) -> int:
    return sum(source.bytes for source in transfer.sources if source.carrier is carrier)


class ImageTransferMetrics:
    """Metrics of incoming image transfers. Implements `blixard.images.mover.client.Observer`."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.bytes = Counter(
            "blixard_image_transfer_bytes_total",
            "Bytes of images received from other nodes, by transport.",
            ("carrier",),
            registry=registry,
        )
        self.finished = Counter(
            "blixard_image_transfers_total",
            "Finished image transfers to this node, by final phase.",
            ("phase",),
            registry=registry,
        )
        self.refused = Counter(
            "blixard_image_lanes_refused_total",
            "Connections rejected by the image transfer listener, by reason.",
            ("reason",),
            registry=registry,
        )

    def on_progress(self, before: Transfer, after: Transfer) -> None:
        """Record the progress of an incoming transfer between two of its states."""
        for carrier in Carrier:
            received = _bytes_by_carrier(carrier, after) - _bytes_by_carrier(carrier, before)
            if received > 0:
                self.bytes.labels(carrier.value).inc(received)
        if after.phase in _FINAL_PHASES and before.phase not in _FINAL_PHASES:
            self.finished.labels(after.phase.value).inc()

    def on_channel_refused(self, reason: str) -> None:
        """Count a refused data channel connection."""
        self.refused.labels(reason).inc()


class MigrationMetrics:
    """Metrics of VM migrations.

    Implements `blixard.dataplane.tunnel.client.Observer` for live migration.
    """

    def __init__(self, registry: CollectorRegistry) -> None:
        self._counted_ids: frozenset[str] | None = None
        self.finished = Counter(
            "blixard_migrations_total",
            "Finished VM migrations by result, each counted on the node that has the VM "
            "afterwards.",
            ("result",),
            registry=registry,
        )
        self.attempts = Counter(
            "blixard_migration_attempts_total",
            "Attempts to send a VM to another node, by data path: native (directly between the "
            "QEMU processes) or tunnel.",
            ("data_path",),
            registry=registry,
        )
        self.to_replica_node = Counter(
            "blixard_migrations_to_replica_total",
            "Completed migrations to a node that had a replica of the VM, by what was sent: "
            "changes (only the changed blocks) or full.",
            ("copy",),
            registry=registry,
        )
        self.overdue = Gauge(
            "blixard_migrations_overdue",
            "Migrations in the cluster that have missed a deadline and wait for a node.",
            registry=registry,
        )
        self.seconds = Histogram(
            "blixard_migration_seconds",
            "Time from the request for a migration to its completion.",
            buckets=_MIGRATION_SECONDS,
            registry=registry,
        )
        self.downtime_seconds = Histogram(
            "blixard_migration_downtime_seconds",
            "Guest downtime during live migrations.",
            buckets=_DOWNTIME_SECONDS,
            registry=registry,
        )
        self.bytes = Counter(
            "blixard_migration_bytes_total",
            "Bytes sent to and received from other nodes through migration tunnels. Disks and "
            "memory that use native TLS are not counted.",
            ("direction",),
            registry=registry,
        )
        self.refused = Counter(
            "blixard_migration_connections_refused_total",
            "Connections rejected by the migration listener, by reason.",
            ("reason",),
            registry=registry,
        )

    def count_finished(self, operations: Iterable[OperationRecord]) -> None:
        """Count the migrations that have finished since the last call.

        `operations` must contain all finished migrations whose VM ended up on this node. The first
        call counts nothing, because those migrations either were counted by an earlier daemon
        process or finished before this node joined the cluster.
        """
        by_id = {operation.id: operation for operation in operations}
        for key in by_id.keys() - (
            by_id.keys() if self._counted_ids is None else self._counted_ids
        ):
            self._count(by_id[key])
        self._counted_ids = frozenset(by_id)

    def _count(self, operation: OperationRecord) -> None:
        self.finished.labels(operation.state.value).inc()
        if operation.state is OperationState.COMPLETED:
            self.seconds.observe((operation.since_ms - operation.created_at_ms) / 1000)
            if operation.replica is not UNSET:
                self.to_replica_node.labels("changes" if operation.replica.since else "full").inc()
            if operation.way is MigrationWay.LIVE:
                self.downtime_seconds.observe(operation.progress.downtime_ms / 1000)

    def count_attempt(self, path: DataPath) -> None:
        """Count an attempt to send a VM."""
        self.attempts.labels(path.value).inc()

    def on_bytes_forwarded(self, sent: int, received: int) -> None:
        """Count bytes sent to and received from other nodes."""
        self.bytes.labels("sent").inc(sent)
        self.bytes.labels("received").inc(received)

    def on_channel_refused(self, reason: str) -> None:
        """Count a refused migration connection."""
        self.refused.labels(reason).inc()


class TransportMetrics:
    """Metrics of calls to other nodes, by transport and service group."""

    def __init__(self, registry: CollectorRegistry) -> None:
        labels = ("transport", "group")
        self.calls = Counter(
            "blixard_transport_calls_total",
            "Calls to other nodes for which a transport was selected.",
            labels,
            registry=registry,
        )
        self.fallbacks = Counter(
            "blixard_transport_fallbacks_total",
            "Calls that fell back to a transport because the preferred transport failed.",
            labels,
            registry=registry,
        )
        self.errors = Counter(
            "blixard_transport_errors_total",
            "Calls that failed because of a transport error.",
            labels,
            registry=registry,
        )
        self.seconds = Histogram(
            "blixard_transport_answer_seconds",
            "Time to the first response from another node, excluding calls that wait for an event.",
            labels,
            buckets=_REQUEST_SECONDS,
            registry=registry,
        )
        self.connections = Gauge(
            "blixard_transport_connections",
            "Other nodes that are reachable over a transport.",
            ("transport",),
            registry=registry,
        )

    def connection_callback(self, transport: str) -> Callable[[bool], None]:
        """Return a callback for when a node becomes reachable (True) or unreachable (False)."""
        gauge = self.connections.labels(transport)
        return lambda is_reachable: gauge.inc(1 if is_reachable else -1)

    def samples(self) -> Mapping[tuple[str, str], Mapping[str, float]]:
        """Return the current values of the call metrics.

        The outer key is ``(transport, group)``. The inner key is the sample's name without the
        prefix ``blixard_transport_``.
        """
        values: dict[tuple[str, str], dict[str, float]] = {}
        for metric in (self.calls, self.fallbacks, self.errors, self.seconds):
            for family in metric.collect():
                for sample in family.samples:
                    if "le" not in sample.labels:
                        key = sample.labels["transport"], sample.labels["group"]
                        name = sample.name.removeprefix("blixard_transport_")
                        values.setdefault(key, {})[name] = sample.value
        return values
