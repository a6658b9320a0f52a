"""Keeps enough capacity free for the highly available VMs on shared pools.

Such a VM can fail over to any node of its pool, so no particular node holds its reserve. Instead,
a guest is admitted to a node only if the VMs of each other host would still fit somewhere. Only
one host is assumed to fail at a time.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from itertools import accumulate, starmap

from blixard.model.ha import HaMode
from blixard.model.replicated.health import HEALTHY
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import Taken, taken_of_host
from blixard.state.cluster import ClusterState
from blixard.state.ha.reservation import demand_of_node
from blixard.state.indexes import node_load
from blixard.state.indexes.failover_demand import Demand, PoolVmKind, combine
from blixard.state.liveness import unreachable_since
from blixard.state.pools.disks import problem_on

FreeCapacity = Mapping[str, Taken]
"""The CPUs and memory that are not in use, by node."""


def subtract(free: Taken, size: Taken) -> Taken:
    """Return the capacity that remains after a guest of `size` has started."""
    return Taken(free.vcpus - size.vcpus, free.memory_mib - size.memory_mib)


def left_by_replicas(state: ClusterState, source: str, free: FreeCapacity) -> dict[str, Taken]:
    """Return the capacity that the replicated VMs of `source` do not need for their failover."""
    left = dict(free)
    for node, size in demand_of_node(state, source).by_replica_node.items():
        if node in left:
            left[node] = subtract(left[node], size)
    return left


def preference(left: FreeCapacity, node: str) -> tuple[int, str]:
    """Return the sort key of a target. The reserve and the real failover use the same order."""
    return -left[node].memory_mib, node


def uncovered_node(
    state: ClusterState, before: FreeCapacity, after: FreeCapacity, *, except_vm: str
) -> str:
    """Return a node with a VM that can fail over with the capacity `before`, but not `after`."""
    targets = usable_targets(state)
    for source in sorted(set(state.failover_demand) - set(state.cordons)):
        others = [node for node in targets if node != source]
        if _fits_in_any_order(state, demand_of_node(state, source), others, after):
            continue
        vms = [
            vm
            for vm in ClusterState.vms_on(state, source)
            if vm.location.is_shared and _needs_reserve(state, vm) and vm.uuid != except_vm
        ]
        unplaced = _without_target(state, vms, targets, left_by_replicas(state, source, after))
        if unplaced and unplaced - _without_target(
            state, vms, targets, left_by_replicas(state, source, before)
        ):
            return source
    return ""


def has_room_for_failover(state: ClusterState, vm: VmRecord, free: FreeCapacity) -> bool:
    """Return whether a VM that gets high availability fits on another node if its host fails.

    The host's other VMs come first. A node that is cordoned or unreachable counts, because
    maintenance does not change what the cluster can protect.
    """
    size, labels = taken_of_host(vm), frozenset(vm.spec.placement.node_labels.items())
    targets = [node for node in state.nodes if node != vm.node]
    demand, left = demand_of_node(state, vm.node), left_by_replicas(state, vm.node, free)
    if vm.location.is_shared:
        own = Demand(on_pools={PoolVmKind(vm.location.pool, labels, size): 1})
        if _fits_in_any_order(state, combine(demand, own, 1), targets, free):
            return True
    if demand.on_pools:
        others = ClusterState.vms_on(state, vm.node)
        on_pools = (v for v in others if v.location.is_shared and _needs_reserve(state, v))
        _without_target(state, on_pools, targets, left)
    counted = node_load.loads_of_vm(vm, state.operations) if vm.uuid in state.vms else {}
    return any(
        _is_enough(state, node, left[node] if node in counted else subtract(left[node], size))
        for node in targets
        if labels <= state.nodes[node].labels.items()
        if not vm.location.is_shared or may_run_on(state, vm, node)
    )


def _is_enough(state: ClusterState, node: str, rest: Taken) -> bool:
    return rest.memory_mib >= 0 and (rest.vcpus >= 0 or not state.nodes[node].cpus)


def usable_targets(state: ClusterState) -> list[str]:
    """Return the nodes that could take a VM in a failover."""
    return [
        node
        for node in state.nodes
        if not (node in state.cordons or unreachable_since(state, node))
        and state.health.get(node, HEALTHY).can_start_vms
    ]


def _needs_reserve(state: ClusterState, vm: VmRecord) -> bool:
    return vm.spec.ha is HaMode.RESTART and node_load.is_on(vm, state.operations)


def _fits_in_any_order(
    state: ClusterState, demand: Demand, targets: Sequence[str], free: FreeCapacity
) -> bool:
    """Return True if totals prove that `_without_target` would place every VM of a host.

    A node turns a VM away only after other VMs have used up the node's *slack*: the free capacity
    beyond the size of the largest VM. If the slack of the nodes that a VM may use covers the memory
    of all VMs, the other VMs cannot use all of it up. Slack in CPUs counts as the least memory with
    which VMs could occupy those CPUs.
    """
    if not (kinds := demand.on_pools):
        return True
    sizes = [kind.size for kind in kinds]
    largest = Taken(max(size.vcpus for size in sizes), max(size.memory_mib for size in sizes))
    least_mib_per_vcpu = min(size.memory_mib // max(size.vcpus, 1) for size in sizes)
    total_mib = sum(kind.size.memory_mib * count for kind, count in kinds.items())

    def slack_mib(node: str) -> int:
        left = subtract(free[node], demand.by_replica_node.get(node, Taken(0, 0)))
        vcpus, memory_mib = subtract(left, largest)
        if state.nodes[node].cpus:
            memory_mib = min(memory_mib, vcpus * least_mib_per_vcpu)
        return max(memory_mib, 0)

    def has_enough_slack(pool: str, labels: AbstractSet[tuple[str, str]]) -> bool:
        usable = (node for node in targets if _offers(state, node, pool, labels))
        return any(sum_mib >= total_mib for sum_mib in accumulate(map(slack_mib, usable)))

    return all(starmap(has_enough_slack, {(kind.pool, kind.node_labels) for kind in kinds}))


def _without_target(
    state: ClusterState, vms: Iterable[VmRecord], targets: Sequence[str], left: dict[str, Taken]
) -> set[str]:
    """Place the VMs of one host in start order, and return the UUIDs of those that do not fit."""
    unplaced = set()
    for vm in sorted(vms, key=lambda vm: (vm.spec.autostart_order, vm.name)):
        # The load of a VM's home node or migration target includes the VM already.
        counted, size = node_load.loads_of_vm(vm, state.operations), taken_of_host(vm)
        for node in sorted(targets, key=lambda node: preference(left, node)):
            rest = left[node] if node in counted else subtract(left[node], size)
            if _is_enough(state, node, rest) and may_run_on(state, vm, node):
                left[node] = rest
                break
        else:
            unplaced.add(vm.uuid)
    return unplaced


def may_run_on(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Check only what a tenant's view of the state shows too, so that plans and rules agree."""
    labels = vm.spec.placement.node_labels.items()
    return node != vm.node and _offers(state, node, vm.location.pool, labels)


def _offers(
    state: ClusterState, node: str, pool: str, labels: AbstractSet[tuple[str, str]]
) -> bool:
    record = state.pools.get(pool)
    has_labels = labels <= state.nodes[node].labels.items()
    return has_labels and record is not None and not problem_on(record, node)
