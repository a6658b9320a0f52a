"""Chooses the nodes that store a VM's replicas. Pure.

A new replica costs a full transfer of the disks. An existing replica therefore moves only for an
important reason, such as an unsuitable node or a node in the same zone as the VM or another
replica.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import NamedTuple

from msgspec import UNSET

from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import ReplicaFault
from blixard.model.volume import MIB
from blixard.scheduler.placement.filters import missing_labels_error
from blixard.scheduler.placement.platform import start_blocker
from blixard.scheduler.placement.tcp_paths import path_blocker
from blixard.scheduler.replication.failover_fit import is_poor_failover_target
from blixard.scheduler.vm.disks import check_image_available
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason, unreachable_since
from blixard.state.network.usage import networks_on, unavailable_reason
from blixard.state.nodes.health import unhealthy_reason
from blixard.state.nodes.links import is_cut, migration_link_blocker
from blixard.state.placement import capacity
from blixard.state.pools.disks import space_blocker
from blixard.state.pools.replicas import main_pool, replica_pool, replica_pool_blocker
from blixard.state.replication.old_disks import newest_old_disk

REPLACE_UNREACHABLE_MS = 600_000
"""How long a replica node may be unreachable before it is replaced. Longer than a reboot."""
_FAILURE_DOMAIN_LABELS = ("region", "zone")
"""The node labels that define a failure domain."""
_REASONS_SHOWN = 3


class _Rank(NamedTuple):
    """Sort key of a candidate replica node; the lowest is the best."""

    unsuitable: bool
    link_is_down: bool
    cannot_fail_over: bool
    in_vm_zone: bool
    in_replica_zone: bool
    incomplete: bool
    new: bool
    cordoned: bool
    lacks_pool: bool
    lacks_memory: bool
    lacks_old_disk: bool
    replica_count: int
    tiebreak: bytes


def choose_replica_nodes(
    state: ClusterState, vm: VmRecord, *, size_bytes: int, now_ms: int
) -> tuple[str, ...]:
    """Return the nodes that should have a replica of the VM.

    The chosen nodes come first, followed by the nodes that they replace. A replaced node keeps its
    replica until the chosen nodes have enough complete replicas.

    :param size_bytes: the space that a new replica would take.
    """
    wanted = vm.spec.protect.copies
    chosen = _unchanged_replica_nodes(state, vm, now_ms) or _best_replica_nodes(
        state, vm, size_bytes, now_ms
    )
    complete = [
        replica.node for replica in vm.kept_standbys if replica.is_whole and replica.node != vm.node
    ]
    lacking = wanted - sum(node in complete for node in chosen)
    return (*chosen, *[node for node in complete if node not in chosen][:lacking])


def replica_placement_warning(state: ClusterState, vm: VmRecord) -> str:
    """Return a warning if a VM has too few replicas or they share its zone; otherwise ''."""
    nodes = [replica.node for replica in vm.kept_standbys]
    if len(nodes) < vm.spec.protect.copies:
        others = (node for node in sorted(state.nodes) if node != vm.node and node not in nodes)
        reasons = _rejection_reasons(state, vm, others)
        if reasons is None:
            return ""  # the VM's node is about to choose a replica node
        more = "no other node" if not nodes else "no additional node"
        return f"{more} can store a replica" + (f": {'; '.join(reasons)}" if reasons else "")
    vm_domain = _failure_domain(state, vm.node)
    same_domain = [node for node in nodes if _failure_domain(state, node) == vm_domain]
    if not same_domain:
        return ""
    if not any(vm_domain) and _has_one_zone(state):
        return "the nodes have no zone labels, so the replicas may fail together with the VM"
    return (
        f"{', '.join(same_domain)} is in the same zone as {vm.node}, so one outage can affect both"
    )


def _rejection_reasons(state: ClusterState, vm: VmRecord, nodes: Iterator[str]) -> list[str] | None:
    """Return why the first few `nodes` cannot store a replica; None if one of them can."""
    reasons = []
    for node, _ in zip(nodes, range(_REASONS_SHOWN), strict=False):
        size = max((replica.size_bytes for replica in vm.kept_standbys), default=0)
        if not (why := _replica_node_blocker(state, vm, node, size, state.clock_ms)):
            return None
        reasons.append(why)
    return reasons


def _unchanged_replica_nodes(state: ClusterState, vm: VmRecord, now_ms: int) -> list[str]:
    """Return the current replica nodes if no other node needs to be considered, else []."""
    nodes = [replica.node for replica in vm.kept_standbys]
    domains = {_failure_domain(state, node) for node in (vm.node, *nodes)}
    if len(nodes) != vm.spec.protect.copies:
        return []
    if len(domains) <= len(nodes) and not _has_one_zone(state):
        return []
    if any(is_poor_failover_target(state, vm, n) or _is_link_down(state, vm, n) for n in nodes):
        return []
    return [] if any(_replica_node_blocker(state, vm, node, 0, now_ms) for node in nodes) else nodes


def _best_replica_nodes(
    state: ClusterState, vm: VmRecord, size_bytes: int, now_ms: int
) -> list[str]:
    if not vm.spec.protect.copies:
        return []
    vm_domain, ranks = _failure_domain(state, vm.node), {}
    for node in state.nodes:
        replica = vm.standby_on(node)
        unfit = node == vm.node or bool(_replica_node_blocker(state, vm, node, size_bytes, now_ms))
        if unfit and (replica is None or node == vm.node):
            continue
        ranks[node] = _Rank(
            unsuitable=unfit,
            link_is_down=_is_link_down(state, vm, node),
            cannot_fail_over=is_poor_failover_target(state, vm, node),
            in_vm_zone=_failure_domain(state, node) == vm_domain,
            in_replica_zone=False,
            incomplete=replica is None or not replica.is_whole,
            new=replica is None,
            cordoned=node in state.cordons,
            lacks_pool=replica_pool(state, vm, node) != main_pool(state, vm),
            lacks_memory=replica is None
            and bool(capacity.capacity_blocker(state, node, vm, on=True)),
            lacks_old_disk=replica is None and newest_old_disk(state, vm.uuid, node) is None,
            replica_count=len(state.replicas_by_node.get(node, ())),
            tiebreak=hashlib.sha256(f"{vm.uuid}/{node}".encode()).digest(),
        )
    chosen: list[str] = []
    while ranks and len(chosen) < vm.spec.protect.copies:
        chosen.append(min(ranks, key=ranks.__getitem__))
        chosen_domain = _failure_domain(state, chosen[-1])
        ranks = {
            node: rank._replace(in_replica_zone=True)
            if _failure_domain(state, node) == chosen_domain
            else rank
            for node, rank in ranks.items()
            if node != chosen[-1]
        }
    return chosen


def _is_link_down(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether the VM's node cannot send to `node`, although both are up.

    An existing replica is given up only after an update has failed too. If the link returns before
    the new replica is complete, the existing replica stays.
    """
    if (replica := vm.standby_on(node)) is not None and replica.is_whole and not replica.fault:
        return False
    return is_cut(state, vm.node, node) or bool(migration_link_blocker(state, vm.node, node))


def _replica_node_blocker(
    state: ClusterState, vm: VmRecord, node: str, size_bytes: int, now_ms: int
) -> str:
    """Return why a node is unsuitable for a replica; '' if it is suitable.

    A node that already has the replica stays suitable while it is briefly unreachable or low on
    disk space.
    """
    replica, since = vm.standby_on(node), unreachable_since(state, node)
    if since and (replica is None or now_ms - since >= REPLACE_UNREACHABLE_MS):
        return unreachable_reason(state, node)
    # Check the lease too, because a lease can expire before its node is marked unreachable. A VM
    # that has just failed over could otherwise choose the failed node for its new replica.
    lease = state.leases.get(node)
    if lease and lease.has_expired and not (replica and replica.is_whole):
        return f"the lease of node {node} has expired"
    unhealthy = (
        ""
        if replica
        else unhealthy_reason(state, node) or unavailable_reason(state, node, vm.spec.nics)
    )
    if (
        why := unhealthy
        or path_blocker(state, vm.node, node, "replication")
        or _start_blocker(state, vm, node)
        or replica_pool_blocker(state, vm, node)
    ):
        return why
    if replica is not None and replica.known_fault is not ReplicaFault.FULL:
        # Keep an existing replica on a nearly full disk, as long as its updates still fit.
        return ""
    needed = replica.size_bytes if replica else size_bytes
    if pool := replica_pool(state, vm, node):
        why = space_blocker(state, pool, node, -(-needed // MIB))
        return why or capacity.disk_space_blocker(state, node, vm)
    return _replica_disk_blocker(state, node, needed) or capacity.disk_space_blocker(
        state, node, vm, extra_bytes=needed
    )


def _replica_disk_blocker(state: ClusterState, node: str, needed_bytes: int) -> str:
    """Return why a replica does not fit on the node's separate file system for replicas.

    Returns '' if the replica fits, or if the node has no such file system.
    """
    disk_space = state.rooms.get(node)
    if disk_space is None or disk_space.replica_disk is UNSET:
        return ""
    size_mib, free_mib = disk_space.replica_disk
    free_mib = max(free_mib - size_mib * state.placement_rules.free_disk_per_mille // 1000, 0)
    if needed_bytes < free_mib * MIB:
        return ""
    return f"the replica disk of node {node} has only {free_mib} MiB available"


def _start_blocker(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Return why the VM could never start on the node; '' if it could."""
    record = state.nodes[node]
    if vm.spec.most_memory_mib > record.memory_mib:
        return (
            f"node {node} has {record.memory_mib} MiB of memory, and the VM needs "
            f"{vm.spec.most_memory_mib} MiB"
        )
    for nic in vm.spec.nics:
        if nic.network not in networks_on(state, record):
            return f"there is no network {nic.network} on node {node}"
    try:
        for key, _ in vm.images:
            if (image := state.images.get(key)) is not None:
                check_image_available(state, image, node, "")
    except BlixardError as error:
        return error.message
    return missing_labels_error(state, vm, node) or start_blocker(vm, record, state.platforms)


class _ZoneCheck:
    """Checks whether all nodes are in one zone.

    The result is cached, because listing VMs repeats the check for each VM.
    """

    def __init__(self) -> None:
        self._cached: tuple[object, bool] = (None, False)

    def __call__(self, state: ClusterState) -> bool:
        nodes, has_one_zone = self._cached
        if nodes is not state.nodes:
            has_one_zone = len({_failure_domain(state, node) for node in state.nodes}) == 1
            self._cached = state.nodes, has_one_zone
        return has_one_zone


_has_one_zone = _ZoneCheck()


def _failure_domain(state: ClusterState, node: str) -> tuple[str, ...]:
    labels = state.nodes[node].labels if node in state.nodes else {}
    return tuple(labels.get(key, "") for key in _FAILURE_DOMAIN_LABELS)
