"""Defines the record of a guest's Ceph clients, and its commands.

See `blixard.state.pools.ceph_clients` for the protocol.
"""

from __future__ import annotations

from blixard.model.base import Value


class CephClients(Value, frozen=True):
    """The Ceph clients through which a VM's guest may write to its RBD images.

    :param epoch: the epoch of the run permit whose node has these clients.
    :param turn: a counter that each invalidation increases, so that a delayed listing is refused.
    :param addresses: the clients, each as ``IP:PORT/NONCE``.
    :param disks: the `DiskLocation.turn` of each RBD disk at the time of the listing, by UUID.
        None if the node may have opened further clients since.
    """

    epoch: int
    turn: int = 0
    addresses: tuple[str, ...] = ()
    disks: dict[str, int] | None = None


class InvalidateCephClients(Value, frozen=True, tag="invalidate_ceph_clients"):
    """Announces that the VM's node is about to open new clients, or to list its clients."""

    uuid: str
    epoch: int


class RecordCephClients(Value, frozen=True, tag="record_ceph_clients"):
    """Replaces a VM's record with a listing that began at the record's current `turn`."""

    uuid: str
    clients: CephClients
