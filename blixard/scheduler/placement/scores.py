"""Scores and ranks the nodes for a VM. A lower score is better. Pure.

A cluster may have a thousand nodes, and the ranking runs for every creation and migration. So data
that does not depend on the VM is cached, and each check runs only for the nodes that it can affect.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import repeat
from typing import NamedTuple

from msgspec import UNSET

from blixard.model.placement import PlacementSpec, Strategy
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import taken_of_host
from blixard.model.syntax.sizes import format_bytes, format_mib
from blixard.model.volume import MIB
from blixard.scheduler.placement.onto_replica import uses_replica
from blixard.scheduler.placement.replica_warnings import drops_replica
from blixard.scheduler.placement.tcp_paths import can_connect
from blixard.state.cluster import ClusterState
from blixard.state.ha.host_failures import unstable_nodes
from blixard.state.images.sources import source_nodes_of
from blixard.state.indexes.node_load import ZERO_LOAD
from blixard.state.placement import affinity, capacity
from blixard.state.scope import ScopedState
from blixard.state.vm.volume_moves import needs_copy

RESIDENT_VM_COST = 10
"""Cost of each VM that is already on the node. Applies only to the spread strategy.

One unit of cost equals one percent of a node's memory.
"""

_ONE_WAY_COST = 2_500
"""Cost of migrating to a node from which the VM cannot migrate back. Outweighs all memory costs."""
_FULL_COPY_COST = 2_000
"""Subtracted for a node with a usable replica of the VM, which needs only the changed blocks.

This outweighs all memory costs.
"""
_REPLICA_DROP_COST = 5_000
"""Cost of migrating to a node with a replica that the migration cannot use, and therefore drops.

This outweighs all memory costs, but not `_SOFT_AFFINITY_COST`.
"""
_SOFT_AFFINITY_COST = 10_000
"""Cost of violating a soft affinity rule. Outweighs all memory costs."""
_MAINTENANCE_COST = 1_000_000
"""Cost of a node that the owner of the maintenance lock may take down. Outweighs soft affinity."""
_UNSTABLE_COST = 2_000_000
"""Cost of a host that keeps failing. Outweighs a planned maintenance."""
_HARD_CONSTRAINT_COST = 10_000_000
"""Cost of violating a hard constraint. Outweighs all soft affinity rules."""
_NOT_A_CANDIDATE = 1_000_000_000
"""Marks a node that is not a candidate. Exceeds all other costs."""
_UNCONSTRAINED = PlacementSpec()


class _NodeTable(NamedTuple):
    """Per-node data, sorted by node name like the state's `memory_usage` index.

    `limit_percent` is the allowed memory use in percent of `memory_mib`. `unreachable` has the
    indexes of the unreachable nodes.
    """

    names: tuple[str, ...] = ()
    memory_mib: tuple[int, ...] = ()
    limit_percent: tuple[int, ...] = ()
    unreachable: tuple[int, ...] = ()


class _NodeTableCache:
    """Caches the latest `_NodeTable`, because most state changes do not affect the nodes."""

    def __init__(self) -> None:
        # One attribute, so that another thread never sees a key with the table of another key.
        self._cached: tuple[object, object, _NodeTable] = (None, None, _NodeTable())

    def nodes(self, state: ClusterState) -> _NodeTable:
        """Return the per-node data of a state."""
        nodes, rules, table = self._cached
        if nodes is not state.nodes or rules is not state.placement_rules:
            table = _build_node_table(state)
            self._cached = state.nodes, state.placement_rules, table
        return table


def _build_node_table(state: ClusterState) -> _NodeTable:
    nodes = sorted(state.nodes.values(), key=lambda node: node.name)
    memory = tuple(node.memory_mib or 1 for node in nodes)
    limit = (capacity.guest_limits(state.placement_rules, node).memory_mib for node in nodes)
    return _NodeTable(
        names=tuple(node.name for node in nodes),
        memory_mib=memory,
        limit_percent=tuple(
            100 * mib // total_mib for mib, total_mib in zip(limit, memory, strict=True)
        ),
        unreachable=tuple(position for position, node in enumerate(nodes) if node.silent_since_ms),
    )


_node_table_cache = _NodeTableCache()


def rank_nodes(
    state: ClusterState,
    vm: VmRecord,
    *,
    preferred_node: str = "",
    migrating_vms: Collection[str] = (),
) -> Iterator[str]:
    """Yield all nodes except the VM's own, best first and unsuitable nodes last.

    See :func:`blixard.scheduler.placement.filters.choose_node`.
    """
    nodes, positions = _node_table_cache.nodes(state), state.memory_usage.positions
    stored_mib = _stored_image_mib(state, vm)
    scores = _node_scores(state, vm, nodes, migrating_vms, stored_mib)
    if vm.node in positions:
        scores[positions[vm.node]] = _NOT_A_CANDIDATE
    least = min(scores, default=_NOT_A_CANDIDATE)
    if least == _NOT_A_CANDIDATE:
        return
    tie_breaker = _tie_breaker(state, nodes, stored_mib, preferred_node)
    first = min((at for at, score in enumerate(scores) if score == least), key=tie_breaker)
    yield nodes.names[first]  # most callers need only the best node, so sort the rest lazily
    scores[first] = _NOT_A_CANDIDATE
    order = sorted(range(len(scores)), key=lambda at: (scores[at], tie_breaker(at)))
    yield from (nodes.names[position] for position in order if scores[position] != _NOT_A_CANDIDATE)


def _tie_breaker(
    state: ClusterState, nodes: _NodeTable, stored_mib: Mapping[str, float], preferred_node: str
) -> Callable[[int], tuple[float, bool]]:
    """Return the sort key for nodes with the same score, by index.

    A score has whole percents, and one percent of a large host holds several VMs.
    """
    sign = -1 if state.placement_rules.strategy is Strategy.LEAST_FREE else 1

    def key(position: int) -> tuple[float, bool]:
        name = nodes.names[position]
        load = state.loads.get(name, ZERO_LOAD)
        cost_mib = sign * (load.memory_mib + load.stopped_mib) - stored_mib.get(name, 0)
        return cost_mib / nodes.memory_mib[position], name != preferred_node

    return key


def _node_scores(
    state: ClusterState,
    vm: VmRecord,
    nodes: _NodeTable,
    migrating_vms: Collection[str],
    stored_mib: Mapping[str, float],
) -> list[int]:
    """Return the score of each node; the lowest is the best."""
    companions = affinity.accompanying_vms(state, vm, migrating_vms)
    needed = 100 * sum(taken_of_host(member).memory_mib for member in (vm, *companions))
    # Each node's memory use in percent if all its VMs were on.
    scores = [
        percent + needed // mib
        for percent, mib in zip(state.memory_usage.percent, nodes.memory_mib, strict=True)
    ]
    last_resorts = list(_last_resort_nodes(state, vm, nodes, scores)) if vm.has_copy else ()
    strategy = state.placement_rules.strategy
    if strategy is not Strategy.MOST_FREE:
        free_percent = [
            limit - used for limit, used in zip(nodes.limit_percent, scores, strict=True)
        ]
        if strategy is Strategy.SPREAD:
            vms = map(len, map(state.vms_by_node.get, nodes.names, repeat(())))
            scores = [count * RESIDENT_VM_COST for count in vms]
        else:
            scores = list(free_percent)
        for position, percent in enumerate(free_percent):
            if percent < 0:
                scores[position] = _HARD_CONSTRAINT_COST - percent
    positions = state.memory_usage.positions
    for name in stored_mib.keys() & positions.keys():
        scores[positions[name]] -= int(100 * stored_mib[name] / nodes.memory_mib[positions[name]])
    for name, cost in (
        *_constraint_costs(state, vm, nodes, migrating_vms),
        *_one_way_costs(state, vm),
        *_replica_costs(state, vm),
    ):
        if name in positions:
            scores[positions[name]] += cost
    for position in last_resorts:
        scores[position] += _REPLICA_DROP_COST
    for position in nodes.unreachable:
        scores[position] += _HARD_CONSTRAINT_COST
    return scores


def _last_resort_nodes(
    state: ClusterState, vm: VmRecord, nodes: _NodeTable, percents: Sequence[int]
) -> Iterator[int]:
    """Yield the indexes of nodes that are full, or whose replica the migration would discard.

    Both kinds of node get `_REPLICA_DROP_COST`. If full nodes did not, a forced migration would
    prefer overloading a full node to discarding a replica.

    :param percents: each node's memory use with this VM, if all its VMs were on.
    """
    for position, name in enumerate(nodes.names):
        may_be_full = percents[position] >= nodes.limit_percent[position]
        if drops_replica(state, vm, name) or (
            may_be_full and capacity.capacity_blocker(state, name, vm)
        ):
            yield position


def _replica_costs(state: ClusterState, vm: VmRecord) -> Iterator[tuple[str, int]]:
    """Yield a negative cost for each node to which a migration sends only the changed blocks."""
    for replica in vm.kept_standbys:
        if uses_replica(state, vm, replica.node):
            yield replica.node, -_FULL_COPY_COST


def _stored_image_mib(state: ClusterState, vm: VmRecord) -> dict[str, float]:
    """Return the size of the VM's images that each node already has.

    Fetching an image costs a node as much as a guest with that much memory.
    """
    stored_mib: dict[str, float] = {}
    for sha256 in {sha256 for _, sha256 in vm.images}:
        if (image := state.image_by_content(sha256)) is not None:
            for node in source_nodes_of(state, sha256):
                stored_mib[node] = stored_mib.get(node, 0) + image.size_bytes / MIB
    return stored_mib


def _one_way_costs(state: ClusterState, vm: VmRecord) -> Iterator[tuple[str, int]]:
    """Yield a cost for each node that has no TCP path back to the VM's node."""
    for member in state.members.values() if vm.node else ():
        if member.paths is not UNSET and not can_connect(state, member.name, vm.node):
            yield member.name, _ONE_WAY_COST


def _constraint_costs(
    state: ClusterState, vm: VmRecord, nodes: _NodeTable, migrating_vms: Collection[str]
) -> Iterator[tuple[str, int]]:
    """Yield the costs from volumes, cordons, maintenance, affinity rules and labels."""
    if not vm.node:  # volumes follow a migrating VM, but draw a new VM to their data
        volumes = filter(None, (state.volumes.get(disk.volume) for disk in vm.spec.disks))
        yield from (
            (volume.move.target if volume.move else volume.node, -_HARD_CONSTRAINT_COST)
            for volume in volumes
            if needs_copy(state, volume)
        )
    yield from zip(state.cordons, repeat(_HARD_CONSTRAINT_COST))
    yield from zip(unstable_nodes(state), repeat(_UNSTABLE_COST))
    if state.maintenance_lock is not None:
        yield from zip(state.maintenance_lock.nodes, repeat(_MAINTENANCE_COST))
    if vm.spec.placement == _UNCONSTRAINED:
        return
    for node, count in soft_affinity_counts(state, vm, migrating_vms).items():
        yield node, _SOFT_AFFINITY_COST * count
    excluded, only = affinity.allowed_nodes(state, vm, migrating_vms)
    yield from zip(excluded, repeat(_HARD_CONSTRAINT_COST))
    if only is not None:
        yield from ((name, _HARD_CONSTRAINT_COST) for name in nodes.names if name not in only)
    if labels := vm.spec.placement.node_labels.items():
        lacking = (name for name in nodes.names if not labels <= state.nodes[name].labels.items())
        yield from zip(lacking, repeat(_HARD_CONSTRAINT_COST))


def soft_affinity_counts(
    state: ClusterState, vm: VmRecord, migrating_vms: Collection[str] = ()
) -> Mapping[str, int]:
    """Return each node's score under the VM's soft affinity rules. Lower is better.

    A node gains one point for each of the VM's `prefer_apart` groups that has another VM on the
    node. It loses one point for each of the VM's `prefer_together` groups that has another VM on
    the node.
    """
    counts: Counter[str] = Counter()
    for constraint in affinity.group_constraints(state, vm, "prefer_apart"):
        counts.update(constraint.others.keys())
    for constraint in affinity.group_constraints(state, vm, "prefer_together", migrating_vms):
        counts.subtract(constraint.others.keys())
    return counts


def describe_rank(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Describe the factors of a node's rank, as far as the caller is authorized to see them."""
    parts = []
    if not isinstance(state, ScopedState):
        free = format_mib(capacity.unreserved_memory_mib(state, node))
        vms = len(state.vms_by_node.get(node, ()))
        parts = [f"{free} of memory free", f"{vms} VM{'' if vms == 1 else 's'}"]
    for sha256 in dict.fromkeys(sha256 for _, sha256 in vm.images):
        image = state.image_by_content(sha256)
        if image is not None and node not in source_nodes_of(state, sha256):
            parts.append(f"must first fetch image {image.key} ({format_bytes(image.size_bytes)})")
    return ", ".join(parts)
