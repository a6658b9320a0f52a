"""Defines the node context: the components of a node that handlers use."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Protocol

from blixard.backups.stores import Stores
from blixard.consensus.ports import Consensus
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host.layout import Layout
from blixard.images.store import ImageStore
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.security.audit.trail import Trail
from blixard.security.secretbox import SecretBox
from blixard.services.base.pending_placements import Coming
from blixard.services.base.ports import ClusterPorts, GuestPorts, ImagePorts
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from blixard.state.scope import Scope


class Ask(Protocol):
    """Sends a request, as this node, to the node that the request concerns."""

    async def __call__(self, node: str, request: Value) -> Value:
        """Return the reply. :raises BlixardError: the node's error; UNAVAILABLE if unreachable."""
        ...


@dataclass(frozen=True, kw_only=True)
class Core:
    """The node context: the components that several subjects share, and each subject's ports."""

    node: str
    consensus: Consensus
    machine: StateMachine
    ask: Ask
    clocks: Clocks
    now_ms: Callable[[], int]
    """Returns Unix time, according to the best estimate of `clocks`."""
    random: Callable[[int], bytes]
    secrets: SecretBox
    ca_sha256: str
    audit: Trail
    files: Layout
    images: ImageStore
    backups: Stores
    stop_timeout_seconds: int
    coming: Coming = field(default_factory=Coming)
    """Placements that are proposed but not yet applied, which the scheduler must count."""

    cluster_ports: ClusterPorts
    image_ports: ImagePorts
    backup_ports: BackupPorts
    guest_ports: Callable[[], GuestPorts]
    """Raises UNAVAILABLE until the hypervisor is available. A node serves some calls before."""

    @property
    def state(self) -> ClusterState:
        """The newest applied state."""
        return self.machine.state

    def hypervisor(self) -> Backend:
        """Return the hypervisor backend. :raises BlixardError: as `guest_ports`."""
        return self.guest_ports().hypervisor

    def vm_directory(self, uuid: str) -> Path:
        """Return the directory that holds the files of a local VM."""
        return self.files.vm(uuid).directory

    def console_log(self, uuid: str) -> Path:
        """Return the path of a local VM's serial console log."""
        return self.files.vm(uuid).console_log

    def vm(self, name: str) -> VmRecord:
        """Return the VM with the given name. :raises BlixardError: NOT_FOUND."""
        record = self.state.vm(name)
        if record is None:
            raise BlixardError(Code.NOT_FOUND, f"there is no VM {name}", field="name")
        return record


@dataclass(frozen=True, kw_only=True)
class ScopedCore(Core):
    """A node context whose state contains only the resources visible to certain tenants."""

    scope: Scope

    @property
    def state(self) -> ClusterState:
        """The newest applied state, as these tenants see it."""
        return self.scope.of(self.machine.state)

    @classmethod
    def over(cls, core: Core, tenants: tuple[str, ...]) -> ScopedCore:
        """Return a context that shares the components of `core` and is scoped to `tenants`."""
        return cls(
            **{component.name: getattr(core, component.name) for component in fields(core)},
            scope=Scope(tenants),
        )
