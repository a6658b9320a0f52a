"""The replica files in the model: the steps of a migration onto a replica, and their invariant.

The steps mirror `blixard.reconcile.migration.onto_replica`. They occur only if the VM has replicas.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from blixard.model.replicated.records import VmRecord
from tests.system.sim.moves.cluster import NODES
from tests.system.sim.moves.world import Replica, World, put


def _lend(world: World, node: int) -> World:
    return world if world.replicas[node] is Replica.NONE else _with(world, node, Replica.LENT)


def _take_back(world: World, node: int) -> World:
    return _with(world, node, Replica.VALID) if world.replicas[node] is Replica.LENT else world


def _keep(world: World, node: int) -> World:
    return _with(world, node, Replica.NONE) if world.replicas[node] is Replica.LENT else world


def _split(world: World, node: int) -> World:
    return _with(world, node, Replica.VALID)._replace(split=put(world.split, node, True))


def _restore(world: World, node: int) -> World:
    if not world.split[node]:
        return world
    return _with(world, node, Replica.NONE)._replace(split=put(world.split, node, False))


STEPS: Mapping[str, Callable[[World, int], World]] = {
    "lend": _lend,
    "take_back": _take_back,
    "keep": _keep,
    "split": _split,
    "restore": _restore,
}


def is_needed(vm: VmRecord, node: str) -> bool:
    """As `ReplicationTargetLoop._is_needed`."""
    return vm.standby_on(node) is not None or (vm.node == node and bool(vm.moving))


def without_obsolete(world: World, vm: VmRecord | None) -> World:
    """Remove each obsolete replica at once, which is the worst case for the invariant."""
    if not any(world.replicas):
        return world
    kept = tuple(
        replica if vm is not None and is_needed(vm, node) else Replica.NONE
        for node, replica in zip(NODES, world.replicas, strict=True)
    )
    return world._replace(replicas=kept)


def violation(world: World, vm: VmRecord) -> str:
    """Describe a replica that the state lists although a failover could not use it; '' if none."""
    for record in vm.kept_standbys:
        if world.replicas[NODES.index(record.node)] is Replica.NONE:
            return f"the state lists a replica that {record.node} does not have"
    return ""


def _with(world: World, node: int, replica: Replica) -> World:
    return world._replace(replicas=put(world.replicas, node, replica))
