"""The dependencies of the migration loop, and the offer that the target sends to the source."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

import msgspec

from blixard.hypervisor.contract.migration import MigrationBackend, MigrationSockets, TargetLayout
from blixard.hypervisor.contract.tunnels import Tunnels
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.tunnel import TunnelOffer
from blixard.reconcile.ports import ReconcilePorts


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
    `stop_timeout_seconds` is how long a guest may take to shut down for a migration with restart.
    """

    vms: ReconcilePorts
    migration_backend: MigrationBackend
    call_peer: PeerCaller
    tunnels: Tunnels
    permits: Permits
    concurrency: int = 2
    cluster_concurrency: int = 0
    stop_timeout_seconds: int = 60
    mib_per_second: int = 0


class TargetOffer(msgspec.Struct, frozen=True, kw_only=True):
    """The target's reply to the source: the paths and networks on the target, and the tunnel."""

    berth: TargetLayout
    sockets: MigrationSockets
    tunnel: TunnelOffer


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(TargetOffer)


def encode_offer(offer: TargetOffer) -> bytes:
    """Encode an offer as msgpack."""
    return _encoder.encode(offer)


def decode_offer(data: bytes) -> TargetOffer:
    """Decode an offer.

    :raises BlixardError: UNAVAILABLE if the data is malformed.
    """
    try:
        return _decoder.decode(data)
    except msgspec.MsgspecError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"the migration target sent an invalid reply: {error}"
        ) from error
