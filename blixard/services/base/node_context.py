"""Defines the node context: the components of a node that handlers use."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Protocol

from blixard.backups.stores import BackupStores
from blixard.consensus.ports import Consensus
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host.layout import Layout
from blixard.images.store import ImageStore
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.requests import NodeObservations
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.reconcile.deletion.gate import DeletionGate
from blixard.reconcile.drain.balancing_loop import LatestLoad
from blixard.reconcile.host.power_progress import ProgressExchange
from blixard.reconcile.pools.paths import DiskPaths
from blixard.security.audit.trail import AuditTrail
from blixard.security.http_proxy import NO_PROXY, HttpProxy
from blixard.security.secretbox import SecretBox
from blixard.services.base.pending_placements import PendingPlacements
from blixard.services.base.ports import ClusterPorts, GuestPorts, ImagePorts
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from blixard.state.scope import Scope
from blixard.usage.recorder import UsageRecorder

PROPOSALS_MAX = 256
"""The commands of requests that a node proposes at a time. Lease renewals queue behind them."""


class PeerCaller(Protocol):
    """Sends a request to another node, using this node's identity and not a client's."""

    async def __call__(self, node: str, request: Value) -> Value:
        """Return the reply.

        :raises BlixardError: the node's error; UNAVAILABLE if unreachable.
        """


@dataclass(frozen=True, kw_only=True)
class NodeContext:
    """The components of a node that handlers use.

    Each `*_ports` field groups the dependencies of one area, such as images or backups.
    """

    node: str
    consensus: Consensus
    state_machine: StateMachine
    call_peer: PeerCaller
    clocks: Clocks
    now_ms: Callable[[], int]
    """Returns Unix time, according to the best estimate of `clocks`."""
    random: Callable[[int], bytes]
    secrets: SecretBox
    ca_sha256: str
    audit: AuditTrail
    files: Layout
    images: ImageStore
    gate: DeletionGate
    backups: BackupStores
    usage: UsageRecorder
    stop_timeout_seconds: int
    webhook_proxy: HttpProxy = NO_PROXY
    pending_placements: PendingPlacements = field(default_factory=PendingPlacements)
    """Placements that are proposed but not yet applied, which the scheduler must count."""
    proposal_slots: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(PROPOSALS_MAX)
    )
    latest_load: LatestLoad = field(default_factory=LatestLoad)
    host_observations: Callable[[], NodeObservations] = NodeObservations
    """Returns the latest results of the periodic checks of this host."""
    report_age_ms: Callable[[], int] = int
    """Returns the value of `HealthCheckReply.report_age_ms`."""
    power_progress: ProgressExchange

    cluster_ports: ClusterPorts
    image_ports: ImagePorts
    backup_ports: BackupPorts
    guest_ports: Callable[[], GuestPorts]
    """Returns the dependencies for acting on guests. Raises UNAVAILABLE without a hypervisor."""

    @property
    def state(self) -> ClusterState:
        """The newest applied state, as the caller sees it."""
        return self.visible_part(self.state_machine.state)

    def visible_part(self, state: ClusterState) -> ClusterState:
        """Return a complete state, such as the result of a dry run, as the caller sees it."""
        return state

    def unscoped(self) -> NodeContext:
        """Return a context with the complete state, for a check that protects other tenants."""
        return NodeContext(**{part.name: getattr(self, part.name) for part in fields(NodeContext)})

    def hypervisor(self) -> Backend:
        """Return the hypervisor backend.

        :raises BlixardError: UNAVAILABLE until the hypervisor is available.
        """
        return self.guest_ports().hypervisor

    @property
    def disk_paths(self) -> DiskPaths:
        """The paths of the local root disks and volumes, in whichever pool they are."""
        return DiskPaths(self.state, self.node, self.files)

    def vm_directory(self, uuid: str) -> Path:
        """Return the directory that holds the files of a local VM."""
        return self.files.vm(uuid).directory

    def console_log(self, uuid: str) -> Path:
        """Return the path of a local VM's serial console log."""
        return self.files.vm(uuid).console_log

    def vm(self, name: str) -> VmRecord:
        """Return the VM with the given name.

        :raises BlixardError: NOT_FOUND.
        """
        record = self.state.vm(name)
        if record is None:
            raise BlixardError(Code.NOT_FOUND, f"there is no VM {name}", field="name")
        return record


@dataclass(frozen=True, kw_only=True)
class ScopedNodeContext(NodeContext):
    """A node context whose state contains only the resources visible to certain tenants."""

    scope: Scope

    def visible_part(self, state: ClusterState) -> ClusterState:
        """Return a complete state as these tenants see it."""
        return self.scope.view(state)

    @classmethod
    def for_tenants(cls, node_ctx: NodeContext, tenants: tuple[str, ...]) -> ScopedNodeContext:
        """Return a context that shares the components of `node_ctx` and is scoped to `tenants`."""
        return cls(
            **{component.name: getattr(node_ctx, component.name) for component in fields(node_ctx)},
            scope=Scope(tenants),
        )
