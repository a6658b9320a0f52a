"""Computes the space that a clone or a restore must leave free in a pool."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.model.pool import PoolReport
from blixard.model.volume import MIB
from blixard.reconcile.pools.paths import DiskPaths


async def reserve_bytes(paths: DiskPaths, pool: str) -> int:
    """Return the placement rules' free space for a pool; 0 if the rules are not enforced."""
    rules = paths.state.placement_rules
    if not rules.enforced:
        return 0
    return await _file_system_mib(paths, pool) * rules.free_disk_per_mille // 1000 * MIB


async def _file_system_mib(paths: DiskPaths, pool: str) -> int:
    """Return the reported size of a pool or of the data directory, or 0."""
    state, node = paths.state, paths.node
    if pool in state.pools:
        return state.pools[pool].reports.get(node, PoolReport()).size_mib
    size_mib = state.rooms[node].disk_mib if node in state.rooms else 0
    # The VM directories can be on a mount that is smaller than the reserve of the data directory.
    with suppress(OSError):
        stats = await in_thread(partial(os.statvfs, paths.layout("").vms))
        size_mib = min(size_mib, stats.f_blocks * stats.f_frsize // MIB)
    return size_mib
