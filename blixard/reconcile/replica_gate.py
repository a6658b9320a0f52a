"""Presents this node's replica of a VM to the deletion gate."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.ports import ReconcilePorts


async def admit_replica(ports: ReconcilePorts, uuid: str, cause: Cause = Cause.ORDERED) -> None:
    """Call `DeletionGate.admit` before the replica is removed or overwritten."""
    directories = await ports.replicas.directories(uuid)
    await ports.gate.admit(guest_data.replica(ports.pools.paths, uuid, directories), cause)


async def remove_replica(
    ports: ReconcilePorts,
    uuid: str,
    cause: Cause = Cause.ORDERED,
    *,
    unless: Callable[[], bool] = bool,
) -> None:
    """Call `ReplicaStore.remove`. The gate decides while no transfer can use the replica."""
    admit = partial(admit_replica, ports, uuid, cause)
    await ports.replicas.remove(uuid, unless=unless, before=admit)
