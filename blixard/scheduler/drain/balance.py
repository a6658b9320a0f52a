"""Selects the migrations that even out memory load, using as few as possible. Pure."""

from __future__ import annotations

from bisect import insort
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.operation import MigrationWay, PlannedWay, StepRecord
from blixard.model.placement import PlacementSpec, Strategy
from blixard.model.record import VmRecord
from blixard.model.taken import taken_of_host
from blixard.model.vm import Power
from blixard.scheduler.migration.plan import choose_target, objections
from blixard.scheduler.placement.filters import why_elsewhere
from blixard.scheduler.placement.replica_warnings import has_replica_on
from blixard.scheduler.placement.scores import wishes
from blixard.scheduler.vm.update import seen_power
from blixard.state.cluster import ClusterState
from blixard.state.placement.capacity import load
from blixard.state.tables import vms as vm_table

EVEN_PERCENT = 20
"""Nodes whose memory use differs by less are balanced enough: a migration also copies disks."""
TARGETS = 3
"""Number of least loaded nodes that are considered as targets for each VM."""
MOVES_MAX = 100
"""Maximum migrations per plan. The load will have changed by the time they finish."""

_ANYWHERE = PlacementSpec()


class _Node(NamedTuple):
    """A node's memory use in percent and its capacity in MiB. Sorts least loaded first."""

    percent: float
    name: str
    most_mib: int

    def with_more(self, mib: int) -> float:
        """Return the memory use in percent after adding `mib`."""
        return self.percent + 100 * mib / self.most_mib


class _Gain(NamedTuple):
    """A candidate migration. `percent` is the higher memory use of its two nodes afterwards.

    Sorts best first: by keeping the VM's replicas, `percent`, the target's load, then disk size.
    """

    drops_replica: bool
    percent: float
    target: _Node
    disk_bytes: int
    uuid: str


def plan_balance(
    state: ClusterState,
    *,
    most: int = 0,
    barred: Mapping[str, Collection[str]] | None = None,
    stuck: Collection[str] = (),
) -> list[StepRecord]:
    """Return migrations that fix placement violations, then those from full to empty nodes.

    VMs that have a home node or are off are not migrated.

    :param most: maximum number of migrations; 0 for no limit other than `MOVES_MAX`.
    :param barred: by VM UUID, the nodes that policies forbid to the caller.
    :param stuck: UUIDs of VMs that cannot be live-migrated.
    """
    moves = islice(_moves(state, barred or {}, set(stuck)), min(most or MOVES_MAX, MOVES_MAX))
    return [
        StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE, target=target, reason=why)
        for vm, target, why in moves
    ]


_Move = tuple[VmRecord, str, str]


def _moves(
    state: ClusterState, barred: Mapping[str, Collection[str]], gone: set[str]
) -> Iterator[_Move]:
    """Yield each VM, its target and the reason, assuming that earlier migrations are done."""
    ruled = (vm for vm in state.vms_seen() if vm.spec.placement != _ANYWHERE)
    for vm in sorted(ruled, key=lambda vm: vm.name):
        if not _may_move(state, vm, gone) or not (why := why_elsewhere(state, vm)):
            continue
        chosen = choose_target(state, vm, MigrationWay.LIVE, barred=barred.get(vm.uuid, ()))
        if chosen.node:
            gone.add(vm.uuid)
            state = vm_table.put(state, replace(vm, node=chosen.node))
            yield vm, chosen.node, f"{why}; node {chosen.node} satisfies the placement rules"
    if state.placement_rules.strategy is Strategy.LEAST_FREE:
        return  # this strategy packs nodes on purpose
    nodes = sorted(_node(state, name) for name in state.nodes if _takes_part(state, name))
    while nodes and nodes[-1].percent - nodes[0].percent >= EVEN_PERCENT:
        fullest = nodes.pop()
        emptier = [
            node for node in nodes[:TARGETS] if fullest.percent - node.percent >= EVEN_PERCENT
        ]
        best = _best(state, fullest, emptier, barred, gone)
        if best is None:
            continue  # the remaining nodes may still be balanced among themselves
        vm, target = best
        mib = taken_of_host(vm).memory_mib
        gone.add(vm.uuid)
        state = vm_table.put(state, replace(vm, node=target.name))
        nodes.remove(target)
        for name in (fullest.name, target.name):
            insort(nodes, _node(state, name))
        yield (
            vm,
            target.name,
            f"memory use of node {fullest.name} goes from {fullest.percent:.1f} % to "
            f"{fullest.with_more(-mib):.1f} %, and of node {target.name} from "
            f"{target.percent:.1f} % to {target.with_more(mib):.1f} %",
        )


def _best(
    state: ClusterState,
    fullest: _Node,
    emptiest: Iterable[_Node],
    barred: Mapping[str, Collection[str]],
    gone: Collection[str],
) -> tuple[VmRecord, _Node] | None:
    """Return the best migration off `fullest` that has no objection, or None."""
    gains = []
    for vm in state.vms_on(fullest.name):
        if not _may_move(state, vm, gone):
            continue
        mib = taken_of_host(vm).memory_mib
        for target in emptiest:
            after = max(fullest.with_more(-mib), target.with_more(mib))
            if after < fullest.percent and target.name not in barred.get(vm.uuid, ()):
                drops_replica = has_replica_on(vm, target.name)
                gains.append(_Gain(drops_replica, after, target, vm.disk_bytes, vm.uuid))
    for gain in sorted(gains):
        vm = state.vms[gain.uuid]
        soft_rules = wishes(state, vm)
        if soft_rules.get(gain.target.name, 0) > soft_rules.get(fullest.name, 0):
            continue
        if not any(objections(state, vm, gain.target.name, MigrationWay.LIVE)):
            return vm, gain.target
    return None


def _may_move(state: ClusterState, vm: VmRecord, gone: Collection[str]) -> bool:
    """Return whether rebalancing may migrate the VM: it is on, settled and has no home node."""
    return (
        vm.home is UNSET
        and vm.moving is UNSET
        and vm.uuid not in gone
        and vm.settled
        and seen_power(vm) is not Power.STOPPED
        and _takes_part(state, vm.node)
    )


def _takes_part(state: ClusterState, node: str) -> bool:
    return node not in state.cordons and not state.nodes[node].silent_since_ms


def _node(state: ClusterState, name: str) -> _Node:
    usage = load(state, name)
    most = usage.most_memory_mib or 1
    return _Node(100 * usage.memory_mib / most, name, most)
