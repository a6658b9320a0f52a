"""The replica files in the model: the source's steps in a migration onto a replica, and a check.

The steps occur only if the VM has replicas. The target's replica counts as present while it is
lent, because it has a rollback point.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from blixard.model.replicated.records import VmRecord
from tests.system.sim.moves.cluster import NODES
from tests.system.sim.moves.world import World, put


def _split(world: World, node: int) -> World:
    """As `split_source`."""
    return _with_split(world, node, is_split=True)


def _restore(world: World, node: int) -> World:
    """As `restore_source`."""
    return _with_split(world, node, is_split=False) if world.split[node] else world


STEPS: Mapping[str, Callable[[World, int], World]] = {"split": _split, "restore": _restore}


def is_needed(vm: VmRecord, node: str) -> bool:
    """As `ReplicationTargetLoop._is_needed`."""
    return vm.standby_on(node) is not None or (vm.node == node and bool(vm.moving))


def without_obsolete(world: World, vm: VmRecord | None) -> World:
    """Remove each obsolete replica at once, which is the worst case for the invariant."""
    for node, exists in enumerate(world.replicas):
        if exists and (vm is None or not is_needed(vm, NODES[node])):
            world = world._replace(replicas=put(world.replicas, node, False))
    return world


def violation(world: World, vm: VmRecord) -> str:
    """Describe a replica that the state lists although its node lacks it; '' if there is none."""
    for record in vm.kept_standbys:
        if not world.replicas[NODES.index(record.node)]:
            return f"the state lists a replica that {record.node} does not have"
    return ""


def _with_split(world: World, node: int, *, is_split: bool) -> World:
    return world._replace(
        replicas=put(world.replicas, node, is_split), split=put(world.split, node, is_split)
    )
