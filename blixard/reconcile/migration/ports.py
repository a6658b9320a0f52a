"""The dependencies of the migration loop, and the offer that the target sends to the source."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, Protocol, TypeVar

import msgspec

from blixard.hypervisor.contract.migration import MigrationBackend, MigrationSockets, TargetLayout
from blixard.hypervisor.contract.native_tls import NativeOffer, NativeTls, unavailable_error
from blixard.hypervisor.contract.tunnels import Tunnels
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.tunnel_offer import TunnelOffer
from blixard.model.operation import DataPath
from blixard.reconcile.ports import ReconcilePorts

MessageT = TypeVar("MessageT", bound=msgspec.Struct)


class Permits(Protocol):
    """The files that tell the host's hypervisor which VMs it may run.

    A run permit (`grant`) allows a VM that belongs to this node to run. A migration ticket
    (`add_migration_ticket`) allows the hypervisor to receive a VM that still belongs to the source.
    """

    def grant(self, uuid: str, epoch: int) -> None: ...
    def revoke(self, uuid: str) -> None: ...
    def add_migration_ticket(self, uuid: str, operation: str) -> None: ...
    def remove_migration_ticket(self, uuid: str, operation: str) -> None: ...


class PeerCaller(Protocol):
    """Sends a request to another node, authenticated as this node, and returns the reply."""

    async def __call__(self, node: str, request: Value) -> Value: ...


@dataclass(frozen=True, kw_only=True)
class MigrationPorts:
    """The dependencies of the migration loop.

    `vms` holds the VM loop's dependencies, and `migration_backend` is the hypervisor's migration
    interface. `concurrency` limits concurrent incoming migrations. An incoming migration also waits
    while `cluster_concurrency` older migrations are active in the cluster. `mib_per_second` limits
    the bandwidth. For `cluster_concurrency` and `mib_per_second`, 0 means unlimited.
    `compression` is the setting ``migration.compression``.
    `on_attempt` is called with the data path of each outgoing attempt. `now_ms` returns Unix time.
    """

    vms: ReconcilePorts
    migration_backend: MigrationBackend
    call_peer: PeerCaller
    tunnels: Tunnels
    permits: Permits
    concurrency: int = 2
    cluster_concurrency: int = 0
    mib_per_second: int = 0
    compression: Literal["auto", "always", "never"] = "auto"
    native_tls: NativeTls | None = None
    on_attempt: Callable[[DataPath], None] = lambda _: None
    now_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000

    def bandwidth_limit(self, requested: int) -> int:
        """Return the lower of a migration's and this node's limit in MiB/s; 0 for no limit."""
        return min(filter(None, (requested, self.mib_per_second)), default=0)

    def require_native_tls(self) -> NativeTls:
        """Return `native_tls`. Raise `unavailable_error` if this node does not support it."""
        if self.native_tls is None:
            raise unavailable_error(f"node {self.vms.node} does not support native TLS")
        return self.native_tls


class TargetOffer(msgspec.Struct, frozen=True, kw_only=True):
    """The target's reply to the source: the paths and networks on the target, and the tunnel."""

    berth: TargetLayout
    sockets: MigrationSockets
    tunnel: TunnelOffer
    native: NativeOffer | None = None


def encode(message: msgspec.Struct) -> bytes:
    """Encode a message between the two nodes of a migration as msgpack."""
    return msgspec.msgpack.encode(message)


def decode(data: bytes, kind: type[MessageT]) -> MessageT:
    """Decode a message from the other node of a migration.

    :raises BlixardError: UNAVAILABLE if the data is malformed.
    """
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except msgspec.MsgspecError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"the other node of the migration sent an invalid message: {error}"
        ) from error
