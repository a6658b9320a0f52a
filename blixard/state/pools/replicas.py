"""Decides which local pool holds a VM's replica, and the VM's disks after a failover to it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.pool import PoolRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools.disks import access_blocker, disks_of, problem_on
from blixard.state.replay_levels import POOL_REPLICAS_LEVEL
from blixard.state.tables import vms as vm_table


def main_pool(state: ClusterState, vm: VmRecord) -> str:
    """Return the pool that is requested for most of the VM's disk space."""
    if not state.pools or state.level < POOL_REPLICAS_LEVEL:
        return ""
    sizes: Counter[str] = Counter()
    for disk in disks_of(state, vm):
        sizes[disk.requested_pool] += disk.size_mib
    return max(sizes, key=sizes.__getitem__)


def replica_pool(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Return the pool that holds, or would hold, the VM's replica on a node.

    An existing replica never changes its pool. A node that is not one of the pool's nodes uses its
    data directory.
    """
    if (replica := vm.standby_on(node)) is not None:
        return replica.pool or ""
    pool = state.pools.get(main_pool(state, vm))
    return pool.spec.name if pool and not pool.spec.shared and pool.spec.includes(node) else ""


def replica_pool_blocker(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Return why a node cannot use the pool of the VM's replica now, or ''."""
    return access_blocker(state, [replica_pool(state, vm, node)], node)


def requested_after_failover(state: ClusterState, requested: str, replica: StandbyRecord) -> str:
    """Return a disk's requested pool after a failover. The new node moves the disk there."""
    if state.level < POOL_REPLICAS_LEVEL or access_blocker(state, [requested], replica.node):
        return replica.pool or ""
    return requested


def without_lost_replicas(
    state: ClusterState, pool: PoolRecord, is_kept: Callable[[str], bool], field: str
) -> ClusterState:
    """Drop the records of the replicas in a pool on the nodes that lose the pool.

    :raises Refused: if such a node can still use the pool, so that its replica is intact.
    """
    for node in sorted(node for node in state.nodes if not is_kept(node)):
        for uuid in sorted(state.replicas_by_node.get(node, ())):
            vm = state.vms[uuid]
            if replica_pool(state, vm, node) != pool.spec.name:
                continue
            if not problem_on(pool, node):
                raise Refused(
                    Code.FAILED_PRECONDITION,
                    f"pool {pool.spec.name} holds the replica of VM {vm.name} on node {node}: turn "
                    "the VM's replication off (--copies 0), and on again after this change",
                    field=field,
                )
            others = tuple(replica for replica in vm.kept_standbys if replica.node != node)
            state = vm_table.put(state, replace(vm, standbys=others or UNSET))
    return state
