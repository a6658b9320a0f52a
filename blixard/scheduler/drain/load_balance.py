"""Selects migrations that relieve overloaded nodes, based on the measured load. Pure.

A source is judged by its sustained load and a target by its peak load, so a spike neither causes a
migration nor hides a busy target. Each migration lowers the higher load of its two nodes, so the
migrations end when the load is steady.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from msgspec import UNSET

from blixard.model.errors import BlixardError
from blixard.model.operation import MigrationWay, PlannedWay, StepRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.requests.usage import RECENT_MINUTES
from blixard.scheduler.drain.balance import (
    MIGRATIONS_MAX,
    TARGET_CANDIDATES,
    can_migrate,
    is_eligible_node,
)
from blixard.scheduler.drain.batch import BatchOptions, migration_bytes, plan_migration_step
from blixard.scheduler.drain.load import ClusterLoad, Demand, HostLoad
from blixard.scheduler.ha.migration_gap import protected_seconds
from blixard.scheduler.migration.estimate import estimate_migration
from blixard.scheduler.migration.plan import MigrationRequest, migration_objections, plan_migration
from blixard.scheduler.placement.onto_replica import uses_replica
from blixard.scheduler.placement.replica_warnings import drops_replica
from blixard.scheduler.placement.scores import soft_affinity_counts
from blixard.state.cluster import ClusterState
from blixard.state.ha import reservation
from blixard.state.migration import balancing
from blixard.state.placement.capacity import node_capacity

HYSTERESIS_PERCENT = 10
"""How far the target's peak load must stay below the sustained load that the source had."""
RELIEF_MIN_PERCENT = 1
"""A migration that lowers the source's load by fewer percentage points is not worth its cost."""
COOLDOWN_MS = balancing.HOUR_MS
"""How long a VM stays on its node after any migration, including a failed or manual migration."""


class _Candidate(NamedTuple):
    """A migration. Candidates sort best first: onto a replica, then by the resulting load."""

    copies_disks: bool
    higher_load: int
    disk_bytes: int
    name: str
    target_peak: float
    target: str


def overloaded_nodes(state: ClusterState, hosts: Mapping[str, HostLoad]) -> list[str]:
    """Return the nodes whose sustained load has reached the threshold, busiest first."""
    threshold = state.placement_rules.balance_threshold_percent
    nodes = (name for name, host in hosts.items() if host.sustained >= threshold)
    return sorted(nodes, key=lambda name: (-hosts[name].sustained, name))


def select_load_steps(
    state: ClusterState, load: ClusterLoad, options: BatchOptions, max_migrations: int = 0
) -> list[StepRecord]:
    """Return the migrations that relieve overloaded nodes, in order.

    :param max_migrations: maximum number of migrations; 0 for no limit other than `MIGRATIONS_MAX`.
    """
    limit = min(max_migrations or MIGRATIONS_MAX, MIGRATIONS_MAX)
    return list(islice(_Planner(state, load, options).steps(), limit))


class _Planner:
    """Plans one migration at a time, on the state and the load that earlier migrations leave."""

    def __init__(self, state: ClusterState, load: ClusterLoad, options: BatchOptions) -> None:
        self._state, self._demands, self._options = state, load.vms, options
        self._hosts = {
            name: host
            for name, host in load.hosts.items()
            if name in state.nodes and is_eligible_node(state, name)
        }
        self._excluded_vms = {
            operation.vm
            for operation in state.operations.values()
            if load.now_ms - operation.since_ms < COOLDOWN_MS
        }
        # Avoid the source, so that the VM does not move back, and the target, in case the
        # migration has failed.
        self._avoided_nodes: defaultdict[str, set[str]] = defaultdict(set)
        for entry in balancing.migrations_within(state, balancing.HISTORY_MS, load.age_ms):
            earlier = entry.migration
            self._avoided_nodes[earlier.uuid] |= {earlier.source, earlier.target}

    def steps(self) -> Iterator[StepRecord]:
        """Yield migrations until no overloaded node can be relieved."""
        exhausted: set[str] = set()
        while sources := [
            name for name in overloaded_nodes(self._state, self._hosts) if name not in exhausted
        ]:
            if (step := self._relieve(sources[0])) is None:
                exhausted.add(sources[0])
            else:
                yield step

    def _relieve(self, source: str) -> StepRecord | None:
        """Plan the best migration away from `source`; None if no migration helps."""
        targets = sorted(self._hosts, key=lambda name: (self._hosts[name].peak, name))
        candidates = {
            candidate: vm
            for vm in self._state.vms_on(source)
            if vm.uuid in self._demands and can_migrate(self._state, vm, self._excluded_vms)
            for candidate in self._candidates(vm, targets)
        }
        for candidate in sorted(candidates):
            vm, target = candidates[candidate], candidate.target
            if (after := _state_after(self._state, vm, target, self._options)) is None:
                continue
            demand = self._demands[vm.uuid]
            reason = _describe(self._hosts, source, target, demand)
            self._hosts[source] = self._hosts[source].without_vm(demand)
            self._hosts[target] = self._hosts[target].with_vm(demand)
            self._excluded_vms.add(vm.uuid)
            self._state = after
            return StepRecord(
                vm=vm.uuid,
                name=vm.name,
                way=PlannedWay.LIVE,
                target=target,
                reason=reason if candidate.copies_disks else f"{reason} and has the VM's replica",
            )
        return None

    def _candidates(self, vm: VmRecord, targets: Collection[str]) -> Iterator[_Candidate]:
        """Yield the migrations of a VM to its replicas and to the least loaded suitable nodes."""
        source, demand = self._hosts[vm.node], self._demands[vm.uuid]
        remaining = source.without_vm(demand).sustained
        if source.sustained - remaining < RELIEF_MIN_PERCENT:
            return
        limit = source.sustained - HYSTERESIS_PERCENT
        avoided = {vm.node, *self._avoided_nodes[vm.uuid]}
        avoided.update(self._options.excluded_nodes.get(vm.uuid, ()))

        def has_headroom(name: str) -> bool:
            host = self._hosts.get(name)
            return (
                host is not None
                and name not in avoided
                and host.peak <= limit
                and host.with_vm(demand).peak <= limit
            )

        replicas = {
            replica.node
            for replica in vm.kept_standbys
            if has_headroom(replica.node) and uses_replica(self._state, vm, replica.node)
        }
        others = (
            name
            for name in targets
            if name not in replicas
            and has_headroom(name)
            and not any(migration_objections(self._state, vm, name, MigrationWay.LIVE))
        )
        for name in (*replicas, *islice(others, TARGET_CANDIDATES)):
            peak = self._hosts[name].with_vm(demand).peak
            higher_load = round(max(remaining, peak))
            yield _Candidate(name not in replicas, higher_load, vm.disk_bytes, vm.name, peak, name)


def _state_after(
    state: ClusterState, vm: VmRecord, target: str, options: BatchOptions
) -> ClusterState | None:
    """Return the state after a migration; None if it violates a rule or weakens a protection."""
    soft_rules = soft_affinity_counts(state, vm)
    if soft_rules.get(target, 0) > soft_rules.get(vm.node, 0) or drops_replica(state, vm, target):
        return None
    try:
        step, after = plan_migration_step(state, vm, target, options)
    except BlixardError:
        return None
    if step.way is not PlannedWay.LIVE or _outlasts_protection(state, vm, target, options):
        return None
    replica_nodes = (replica.node for replica in vm.kept_standbys if replica.node != target)
    return None if any(_overbooks_reserve(state, after, node) for node in replica_nodes) else after


def _outlasts_protection(
    state: ClusterState, vm: VmRecord, target: str, options: BatchOptions
) -> bool:
    """Return whether the migration would pause replication for longer than failover tolerates."""
    limit_seconds, total_bytes = protected_seconds(vm), migration_bytes(vm, target, options)
    if limit_seconds is None or total_bytes is UNSET:
        return False
    migration = plan_migration(state, MigrationRequest(vm=vm.name, target=target)).operation
    return estimate_migration(state, migration, total_bytes).seconds > limit_seconds


def _overbooks_reserve(before: ClusterState, after: ClusterState, node: str) -> bool:
    """Return whether a migration raises a node's failover reserve beyond its free capacity.

    The reserve covers the loss of one node, so it grows when VMs with replicas on `node` gather on
    the same node.
    """
    old, new = reservation.reserved(before, node), reservation.reserved(after, node)
    capacity = node_capacity(after, node)
    return new.memory_mib > max(
        old.memory_mib, capacity.most_memory_mib - capacity.memory_mib
    ) or new.vcpus > max(old.vcpus, capacity.most_vcpus - capacity.vcpus)


def _describe(hosts: Mapping[str, HostLoad], source: str, target: str, demand: Demand) -> str:
    host = hosts[source]
    resource = "CPU" if host.sustained_cpu >= host.sustained_memory else "memory"
    return (
        f"the {resource} load of node {source} has stayed at {host.sustained:.0f} % or more for "
        f"{RECENT_MINUTES} minutes; without the VM, the node's load is "
        f"{host.without_vm(demand).sustained:.0f} %; with the VM, node {target} peaks at "
        f"{hosts[target].with_vm(demand).peak:.0f} %"
    )
