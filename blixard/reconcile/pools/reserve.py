"""Computes the space that a clone or a restore must leave free in a pool."""

from __future__ import annotations

from blixard.model.pool import PoolReport
from blixard.model.volume import MIB
from blixard.state.cluster import ClusterState


def reserve_bytes(state: ClusterState, node: str, pool: str) -> int:
    """Return the placement rules' free space for a pool on a node; 0 if they are not enforced."""
    rules = state.placement_rules
    size_mib = _file_system_mib(state, node, pool)
    return size_mib * rules.free_disk_per_mille // 1000 * MIB if rules.enforced else 0


def _file_system_mib(state: ClusterState, node: str, pool: str) -> int:
    """Return the reported size of a pool or of the data directory on a node, or 0."""
    if pool in state.pools:
        return state.pools[pool].reports.get(node, PoolReport()).size_mib
    return state.rooms[node].disk_mib if node in state.rooms else 0
