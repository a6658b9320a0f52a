"""Defines the dependencies ("ports") that the daemon passes to each group of handlers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from blixard.consensus.raft.membership import Membership
from blixard.hypervisor.contract.backend import Backend
from blixard.images.ports import ImageMover
from blixard.images.remote.fetch import Downloader
from blixard.model.image import CatalogEntry
from blixard.model.requests import TransportStatusReply
from blixard.observability.diagnostics import Diagnostics
from blixard.reconcile.captures import CaptureMarkers
from blixard.reconcile.descriptions.writer import Descriptions
from blixard.reconcile.host.start_without_quorum import NoQuorumStarter
from blixard.reconcile.host.stray_loop import StrayLoop
from blixard.reconcile.images.replicas import ImageReplicas
from blixard.reconcile.migration.loop import MigrationLoop
from blixard.reconcile.pending_changes import PendingChanges
from blixard.reconcile.pools.access import PoolAccess
from blixard.reconcile.pools.space_meter import SpaceMeter
from blixard.reconcile.vm_locks import VmLocks
from blixard.security.issuing import Issuer
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.services.base.image_health import ImageHealthReporter


class ClusterSwitch(Protocol):
    """Switches this node to another cluster.

    A switch ends with a restart of the node. Until that restart, the node rejects changes.
    """

    async def join(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Join the cluster at these addresses with an enrolment token; return the new identity."""

    async def leave(self) -> None:
        """Leave the cluster and start a new single-node cluster."""


class Certificates(Protocol):
    """The certificate of this node."""

    @property
    def current(self) -> NodeCredentials:
        """The credentials that the node currently presents."""

    async def renew(self) -> NodeCredentials:
        """Obtain a new certificate and start using it.

        :raises BlixardError: if renewal fails.
        """


class ReachabilityCheck(Protocol):
    """Checks that the host at an address is reachable and presents a given certificate."""

    async def __call__(self, address: str, sha256: str) -> str:
        """Return the reason why the host is unreachable, or '' if it is reachable."""


class PeerConnections(Protocol):
    """This node's connections to the other nodes."""

    def set_peer_address(self, member: int, address: str) -> None:
        """Use this address for the node with the given member ID from now on."""

    def transport_status(self) -> TransportStatusReply:
        """Return the status of the transports that this node uses to call other nodes."""

    async def open_migration_port(self) -> int:
        """Start listening for migrations, and return the port. An idle listener stops again."""


@dataclass(frozen=True, kw_only=True)
class UiUrls:
    """The URLs of the web UI: this node's own URL, and the value of the setting ``ui.url``."""

    node: str = ""
    public: str = ""


@dataclass(frozen=True, kw_only=True)
class ClusterPorts:
    """The dependencies of the handlers for membership, joining and certificates.

    `membership` is None if the consensus engine does not manage membership. `incarnation` is the
    cluster's generation number, as this node knows it. The number increases each time the cluster
    is recovered from lost quorum or restored from a backup. `hardware_id` is the setting
    ``node.hardware_id``.
    """

    membership: Membership | None
    incarnation: int
    issuer: Issuer
    certificates: Certificates
    peers: PeerConnections
    cluster_switch: ClusterSwitch
    check_reachable: ReachabilityCheck
    collect_diagnostics: Callable[[tuple[str, ...]], Awaitable[Diagnostics]]
    hardware_id: str = ""
    uses_etcd: bool = False
    ui_urls: Callable[[], UiUrls] = UiUrls


@dataclass(frozen=True, kw_only=True)
class ImagePorts:
    """The dependencies of the handlers that import images and manage image replicas.

    `fetcher` downloads images from URLs, and `image_transfers` fetches images from other nodes.
    """

    import_dirs: tuple[Path, ...]
    catalog: Mapping[str, CatalogEntry]
    fetcher: Downloader
    image_transfers: ImageMover
    image_replicas: ImageReplicas
    health: ImageHealthReporter


@dataclass(frozen=True, kw_only=True)
class GuestPorts:
    """The dependencies of the handlers that act directly on this node's guests."""

    hypervisor: Backend
    migrations: MigrationLoop
    starts_without_quorum: NoQuorumStarter
    vm_locks: VmLocks
    pending_changes: PendingChanges
    strays: StrayLoop
    pools: PoolAccess
    space_meter: SpaceMeter
    descriptions: Descriptions
    captures: CaptureMarkers
    find_lost_disks: Callable[[str], Awaitable[None]]

    async def power_off(self, uuid: str) -> None:
        """Power a guest off, once the control loop has finished its current step for the VM.

        Do nothing if the VM has no libvirt domain.
        """
        async with self.vm_locks.lock(uuid):
            if await self.hypervisor.observe(uuid) is not None:
                await self.hypervisor.destroy(uuid)
