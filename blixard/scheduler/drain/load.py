"""Models the recent load of nodes and VMs, for load balancing. Pure.

A node's load in one minute is its CPU usage or its memory usage in percent, whichever is higher.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from operator import add, sub
from typing import NamedTuple

from blixard.model.requests.usage import GetRecentUsageReply, RecentUsage
from blixard.model.volume import MIB
from blixard.state.cluster import ClusterState

OUTLIER_MINUTES = 2
"""The number of unusually busy or quiet minutes that do not count."""


class Demand(NamedTuple):
    """The busy CPUs and the used memory in bytes, for each recent minute, oldest first."""

    cpus: tuple[float, ...]
    memory: tuple[float, ...]

    def plus(self, other: Demand) -> Demand:
        """Return the sum of both demands."""
        return Demand(
            tuple(map(add, self.cpus, other.cpus)), tuple(map(add, self.memory, other.memory))
        )

    def minus(self, other: Demand) -> Demand:
        """Return this demand without the other."""
        return Demand(
            tuple(map(sub, self.cpus, other.cpus)), tuple(map(sub, self.memory, other.memory))
        )


@dataclass(frozen=True)
class HostLoad:
    """The demand on a node's host, and the host's size."""

    demand: Demand
    cpus: int
    memory_bytes: int

    def with_vm(self, vm: Demand) -> HostLoad:
        """Return the load that the host would have had with an additional VM."""
        return HostLoad(self.demand.plus(vm), self.cpus, self.memory_bytes)

    def without_vm(self, vm: Demand) -> HostLoad:
        """Return the load that the host would have had without one of its VMs."""
        return HostLoad(self.demand.minus(vm), self.cpus, self.memory_bytes)

    @property
    def sustained_cpu(self) -> float:
        """Like `sustained`, for the CPUs alone."""
        return _sustained(100 * busy / self.cpus for busy in self.demand.cpus)

    @property
    def sustained_memory(self) -> float:
        """Like `sustained`, for the memory alone."""
        return _sustained(100 * used / self.memory_bytes for used in self.demand.memory)

    @cached_property
    def sustained(self) -> float:
        """The load that the newest minute, and all other minutes except outliers, have reached."""
        return _sustained(self._percents)

    @cached_property
    def peak(self) -> float:
        """The load that neither the newest minute nor any other except outliers has exceeded."""
        return max(sorted(self._percents)[-1 - OUTLIER_MINUTES], self._percents[-1])

    @cached_property
    def _percents(self) -> list[float]:
        return [
            100 * max(busy / self.cpus, used / self.memory_bytes)
            for busy, used in zip(*self.demand, strict=True)
        ]


def _sustained(percents: Iterable[float]) -> float:
    minutes = list(percents)
    return max(min(sorted(minutes)[OUTLIER_MINUTES], minutes[-1]), 0.0)


class ClusterLoad(NamedTuple):
    """The load of the hosts by node, and the demand of the VMs by UUID.

    A host or VM is absent if any recent minute lacks samples, because its load is then unknown.
    `now_ms` and `age_ms` are the wall-clock time and the age of the state at the evaluation.
    """

    hosts: Mapping[str, HostLoad]
    vms: Mapping[str, Demand]
    now_ms: int
    age_ms: int


def build_cluster_load(
    state: ClusterState, replies: Mapping[str, GetRecentUsageReply], *, now_ms: int, age_ms: int
) -> ClusterLoad:
    """Combine the recent usage that each node has reported.

    The usage of a VM that has migrated counts for the VM's current node in all minutes. Otherwise
    the source would still look busy after a migration, and the target would still look idle.
    """
    hosts = {
        name: HostLoad(
            _demand(reply.host), node.cpus, reply.memory_total_bytes or node.memory_mib * MIB
        )
        for name, reply in replies.items()
        if (node := state.nodes.get(name)) is not None
        and node.cpus
        and node.memory_mib
        and all(reply.host.sample_counts)
    }
    vms: dict[str, Demand] = {}
    sample_counts: dict[str, tuple[int, ...]] = {}
    for name, reply in replies.items():
        for usage in reply.vms:
            if (vm := state.vms.get(usage.uuid)) is None:
                continue
            demand = _demand(usage)
            if vm.node != name and name in hosts:
                hosts[name] = hosts[name].without_vm(demand)
            if vm.node != name and vm.node in hosts:
                hosts[vm.node] = hosts[vm.node].with_vm(demand)
            if vm.uuid in vms:
                vms[vm.uuid] = vms[vm.uuid].plus(demand)
                sample_counts[vm.uuid] = tuple(
                    map(add, sample_counts[vm.uuid], usage.sample_counts)
                )
            else:
                vms[vm.uuid], sample_counts[vm.uuid] = demand, usage.sample_counts
    known_vms = {uuid: demand for uuid, demand in vms.items() if all(sample_counts[uuid])}
    return ClusterLoad(hosts, known_vms, now_ms, age_ms)


def _demand(usage: RecentUsage) -> Demand:
    return Demand(usage.busy_cpus, usage.memory_used_bytes)
