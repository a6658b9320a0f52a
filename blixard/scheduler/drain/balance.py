"""Selects as few migrations as possible to even out the memory use of the nodes. Pure.

A VM's home is the node that the VM returns to after a drain. A VM is settled when its node has
reported that the latest start, stop or other power request has finished.
"""

from __future__ import annotations

from bisect import insort
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from heapq import merge
from itertools import islice
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.operation import MigrationWay, PlannedWay, StepRecord
from blixard.model.placement import PlacementSpec, Strategy
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import taken_of_host
from blixard.model.vm import Power
from blixard.scheduler.migration.plan import choose_target, migration_objections
from blixard.scheduler.placement.filters import placement_violation
from blixard.scheduler.placement.replica_warnings import drops_replica
from blixard.scheduler.placement.scores import soft_affinity_counts
from blixard.scheduler.placement.tcp_paths import can_connect
from blixard.scheduler.vm.update import effective_power
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState
from blixard.state.ha.host_failures import is_unstable
from blixard.state.nodes.health import unhealthy_reason
from blixard.state.placement.capacity import node_capacity
from blixard.state.tables import vms as vm_table

BALANCED_SPREAD_PERCENT = 20
"""Nodes are balanced if their memory use differs by fewer percentage points than this.

The threshold is high because a migration is expensive: it also copies the VM's disks.
"""
TARGET_CANDIDATES = 3
"""Number of least loaded nodes that are considered as targets for each VM."""
MIGRATIONS_MAX = 100
"""Maximum number of migrations per plan.

A longer plan would be outdated, because the load changes while the migrations run.
"""

_UNCONSTRAINED = PlacementSpec()


class _NodeLoad(NamedTuple):
    """A node's memory use in percent and its capacity in MiB. Sorts least loaded first."""

    percent: float
    name: str
    capacity_mib: int

    def percent_after_adding(self, mib: int) -> float:
        """Return the memory use in percent after adding `mib`."""
        return self.percent + 100 * mib / self.capacity_mib


class _Candidate(NamedTuple):
    """A candidate migration.

    `percent` is the memory use of the source or the target after the migration, whichever is
    higher. Candidates sort best first. A migration that keeps the VM's replicas wins. Ties are
    broken by `percent`, then by the target's load, then by disk size.
    """

    drops_replica: bool
    percent: float
    target: _NodeLoad
    disk_bytes: int
    uuid: str


class _Candidates:
    """Lists the candidates for each step of a plan, without examining every VM in every step.

    VMs of the same size have the same effect on the load, so their order is the same in all steps.
    `excluded_vms` grows as the plan proceeds.
    """

    def __init__(
        self,
        state: ClusterState,
        excluded_nodes: Mapping[str, Collection[str]],
        excluded_vms: Collection[str],
    ) -> None:
        self._state = state
        self._excluded_nodes = excluded_nodes
        self._excluded_vms = excluded_vms
        self._groups: dict[tuple[str, str], dict[tuple[bool, int], list[VmRecord]]] = {}

    def best_first(self, fullest: _NodeLoad, targets: Iterable[_NodeLoad]) -> Iterable[_Candidate]:
        """Return the migrations from `fullest` to one of `targets` that lower the load."""
        groups = []
        for target in targets:
            for (drops, mib), vms in self._grouped_vms(fullest.name, target.name).items():
                after = max(fullest.percent_after_adding(-mib), target.percent_after_adding(mib))
                if after < fullest.percent:
                    groups.append(self._remaining(vms, after, target, drops=drops))
        return merge(*groups)

    def _remaining(
        self, vms: list[VmRecord], percent: float, target: _NodeLoad, *, drops: bool
    ) -> Iterator[_Candidate]:
        for vm in vms:
            if vm.uuid not in self._excluded_vms:
                yield _Candidate(drops, percent, target, vm.disk_bytes, vm.uuid)

    def _grouped_vms(self, source: str, target: str) -> dict[tuple[bool, int], list[VmRecord]]:
        """Return the movable VMs by whether they would drop a replica, and by memory."""
        if (groups := self._groups.get((source, target))) is None:
            groups = self._groups[source, target] = defaultdict(list)
            state = self._state
            for vm in sorted(state.vms_on(source), key=lambda vm: (vm.disk_bytes, vm.uuid)):
                is_allowed = target not in self._excluded_nodes.get(vm.uuid, ())
                if is_allowed and can_migrate(state, vm, self._excluded_vms):
                    key = drops_replica(state, vm, target), taken_of_host(vm).memory_mib
                    groups[key].append(vm)
        return groups


def select_rebalance_steps(
    state: ClusterState,
    *,
    max_migrations: int = 0,
    excluded_nodes: Mapping[str, Collection[str]] | None = None,
    unmovable_vms: Collection[str] = (),
) -> list[StepRecord]:
    """Return the migrations of a rebalance, in order.

    Migrations that fix placement violations come first. The rest go from the fullest nodes to
    emptier nodes. A VM is not migrated if it is pinned to a home node or is off.

    :param max_migrations: maximum number of migrations; 0 for no limit other than `MIGRATIONS_MAX`.
    :param excluded_nodes: for each VM UUID, the nodes that policies do not allow the caller to use.
    :param unmovable_vms: UUIDs of VMs that cannot be live-migrated.
    """
    migrations = islice(
        _select_migrations(state, excluded_nodes or {}, set(unmovable_vms)),
        min(max_migrations or MIGRATIONS_MAX, MIGRATIONS_MAX),
    )
    return [
        StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE, target=target, reason=why)
        for vm, target, why in migrations
    ]


_Migration = tuple[VmRecord, str, str]


def _select_migrations(
    state: ClusterState, excluded_nodes: Mapping[str, Collection[str]], excluded_vms: set[str]
) -> Iterator[_Migration]:
    """Yield each VM, its target and the reason, assuming that earlier migrations are done."""
    constrained = (vm for vm in state.visible_vms() if vm.spec.placement != _UNCONSTRAINED)
    for vm in sorted(constrained, key=lambda vm: vm.name):
        if not can_migrate(state, vm, excluded_vms) or not (why := placement_violation(state, vm)):
            continue
        chosen = choose_target(
            state, vm, MigrationWay.LIVE, excluded_nodes=excluded_nodes.get(vm.uuid, ())
        )
        if chosen.node:
            excluded_vms.add(vm.uuid)
            state = vm_table.put(state, replace(vm, node=chosen.node))
            yield vm, chosen.node, f"{why}; node {chosen.node} satisfies the placement rules"
    if state.placement_rules.strategy is Strategy.LEAST_FREE:
        return  # this strategy packs nodes on purpose
    nodes = sorted(_node_load(state, name) for name in state.nodes if is_eligible_node(state, name))
    candidates = _Candidates(state, excluded_nodes, excluded_vms)
    while nodes and nodes[-1].percent - nodes[0].percent >= BALANCED_SPREAD_PERCENT:
        fullest = nodes.pop()
        reachable = (node for node in nodes if can_connect(state, fullest.name, node.name))
        emptier = [
            node
            for node in islice(reachable, TARGET_CANDIDATES)
            if fullest.percent - node.percent >= BALANCED_SPREAD_PERCENT
        ]
        best = _best_migration(state, fullest, candidates.best_first(fullest, emptier))
        if best is None:
            continue  # the remaining nodes may still be balanced among themselves
        vm, target = best
        mib = taken_of_host(vm).memory_mib
        excluded_vms.add(vm.uuid)
        state = vm_table.put(state, replace(vm, node=target.name))
        nodes.remove(target)
        for name in (fullest.name, target.name):
            insort(nodes, _node_load(state, name))
        yield (
            vm,
            target.name,
            f"memory use of node {fullest.name} goes from {fullest.percent:.1f} % to "
            f"{fullest.percent_after_adding(-mib):.1f} %, and of node {target.name} from "
            f"{target.percent:.1f} % to {target.percent_after_adding(mib):.1f} %",
        )


def _best_migration(
    state: ClusterState, fullest: _NodeLoad, candidates: Iterable[_Candidate]
) -> tuple[VmRecord, _NodeLoad] | None:
    """Return the VM and target of the first candidate that passes all checks, or None."""
    for candidate in candidates:
        vm = state.vms[candidate.uuid]
        soft_rules = soft_affinity_counts(state, vm)
        if soft_rules.get(candidate.target.name, 0) > soft_rules.get(fullest.name, 0):
            continue
        if not any(migration_objections(state, vm, candidate.target.name, MigrationWay.LIVE)):
            return vm, candidate.target
    return None


def can_migrate(state: ClusterState, vm: VmRecord, excluded_vms: Collection[str]) -> bool:
    """Return whether rebalancing may migrate the VM: it is on, settled and has no home node."""
    return (
        vm.home is UNSET
        and vm.uuid not in excluded_vms
        and vm.settled
        and effective_power(vm) is not Power.STOPPED
        and is_eligible_node(state, vm.node)
        and not vm_activities.obstacle(state, vm, Action.MIGRATE)
    )


def is_eligible_node(state: ClusterState, node: str) -> bool:
    """Return whether rebalancing may migrate VMs from and to the node."""
    is_down = state.nodes[node].silent_since_ms or unhealthy_reason(state, node)
    is_locked = state.maintenance_lock is not None and node in state.maintenance_lock.nodes
    return node not in state.cordons and not (is_down or is_locked or is_unstable(state, node))


def _node_load(state: ClusterState, name: str) -> _NodeLoad:
    usage = node_capacity(state, name)
    capacity_mib = usage.most_memory_mib or 1
    return _NodeLoad(100 * usage.memory_mib / capacity_mib, name, capacity_mib)
