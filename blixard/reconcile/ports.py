"""The dependencies that the daemon passes to the VM and volume loops."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import cached_property

from blixard.aiokit.watermark import Watch
from blixard.hypervisor.bulk.budget import BulkBudget
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.permit_files import PermitFiles
from blixard.model.replicated.commands import Body
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.reconcile.captures import CaptureMarkers
from blixard.reconcile.deletion.gate import DeletionGate
from blixard.reconcile.descriptions.writer import Descriptions
from blixard.reconcile.fencing import Fencing, NoFencing
from blixard.reconcile.images.replicas import ImageReplicas
from blixard.reconcile.images.streams import ImageStreams
from blixard.reconcile.live_copy_port import LiveCopies
from blixard.reconcile.pending_changes import PendingChanges
from blixard.reconcile.pools.access import PoolAccess
from blixard.reconcile.vm_locks import VmLocks
from blixard.reconcile.volume_files import VolumeFiles
from blixard.replication.store import ReplicaStore
from blixard.state.cluster import ClusterState

WORKER_CONCURRENCY = 8
"""The maximum number of VMs and volumes that are worked on concurrently.

The limit is low because work in progress holds file descriptors and processes, and must run to
completion when the daemon stops. A higher limit would not be faster, because libvirt does not serve
more calls at once.
"""


@dataclass(frozen=True, kw_only=True)
class ReconcilePorts:
    """Access to the replicated state, the hypervisor and this node's files.

    `read_index` returns once the local state includes everything committed before the call.
    `user_data(record)` decrypts a VM's user-data, or raises FAILED_PRECONDITION. `files` has a VM's
    paths in the data directory, and `pools.paths` has the paths of disks in any pool.
    `stop_timeout_seconds` is how long a guest may take to shut down if the request does not say.

    `slots` is a semaphore that a task acquires in order to create, start or remove something. The
    task must not wait for other tasks while it holds a slot. `held_back` has the message of each VM
    that waits in the autostart order. `status_notes` and `security_group_notes` hold other
    loops' status messages by VM UUID. The `before_stop_hooks` are awaited with the UUID of a guest
    that has shut down, before the stop is reported. `replica_checkpoints` has the newest disk
    checkpoint that this node has sent to each replica, by VM UUID and replica node. The checkpoint
    that the replicated state records for a replica can be several updates older.
    """

    node: str
    state: Callable[[], ClusterState]
    watch: Watch
    read_index: Callable[[], Awaitable[int]]
    propose: Callable[[Body], Awaitable[Outcome]]
    now_ms: Callable[[], int]
    files: Callable[[str], VmFiles]
    images: ImageReplicas
    streams: ImageStreams
    user_data: Callable[[VmRecord], str]
    backend: Backend
    volumes: VolumeFiles
    pools: PoolAccess
    descriptions: Descriptions
    permits: PermitFiles
    replicas: ReplicaStore
    gate: DeletionGate
    stop_timeout_seconds: int = 60
    slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(WORKER_CONCURRENCY))
    held_back: dict[str, str] = field(default_factory=dict)
    status_notes: dict[str, str] = field(default_factory=dict)
    security_group_notes: dict[str, str] = field(default_factory=dict)
    before_stop_hooks: list[Callable[[str], Awaitable[None]]] = field(default_factory=list)
    replica_checkpoints: dict[tuple[str, str], str] = field(default_factory=dict)
    bulk: BulkBudget = field(default_factory=BulkBudget)
    vm_locks: VmLocks = field(default_factory=VmLocks)
    pending_changes: PendingChanges = field(default_factory=PendingChanges)
    fencing: Fencing = field(default_factory=NoFencing)
    live_copies: LiveCopies | None = None

    @cached_property
    def captures(self) -> CaptureMarkers:
        """The capture markers of this node's disks."""
        return CaptureMarkers(self.node, self.state, self.propose, self.descriptions, self.now_ms)
