"""Chooses the storage pools of a VM that comes from a backup or an archive. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.ha import HaMode
from blixard.model.pool import stored_pool_name
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import Protect
from blixard.model.vm import VmSpec
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import access_blocker, disks_of, is_shared
from blixard.state.vm.empty_pools import accept_command, empty_nodes


class PoolChoice(NamedTuple):
    """The spec with the root disk's pool, the pool of each volume in order, and warnings."""

    spec: VmSpec
    volume_pools: tuple[str, ...]
    warnings: tuple[str, ...]


def choose_pools(
    state: ClusterState,
    spec: VmSpec,
    *,
    tenant: str,
    nodes: Sequence[str],
    replaced_vm: VmRecord | None = None,
    requested: str = "",
    kept_pools: Sequence[str] = (),
) -> PoolChoice:
    """Choose each disk's pool. A disk that replaces a disk of `replaced_vm` keeps that disk's pool.

    If a pool is unusable, the disk goes to the node's data directory instead. The restore does not
    fail, because the loss of a pool is a common reason for a restore.

    :param nodes: the nodes that could get the VM.
    :param requested: the pool that the caller has chosen for all disks, or ''.
    :param kept_pools: the pools of the existing volumes that the VM attaches besides its disks.
    :raises BlixardError: FAILED_PRECONDITION if the requested pool is unusable.
    """
    root_pool = stored_pool_name(spec.pool) if replaced_vm is None else replaced_vm.spec.pool
    current = {
        disk.volume: state.volumes[disk.volume].pool or ""
        for disk in (() if replaced_vm is None else replaced_vm.spec.disks)
    }
    wanted = [root_pool, *(current.get(disk.volume, root_pool) for disk in spec.disks)]
    if requested:
        wanted = [stored_pool_name(requested)] * len(wanted)
    blockers = {pool: _blocker(state, pool, tenant, nodes) for pool in wanted if pool}
    if reason := blockers.get(requested):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="pool")
    pools = ["" if blockers.get(pool) else pool for pool in wanted]
    warnings = [
        f"the data directory is used instead of pool {pool}, because {reason}"
        for pool, reason in blockers.items()
        if reason
    ]
    shared = [is_shared(state, pool) for pool in (*pools, *kept_pools)]
    if spec.protect.copies and any(shared):
        spec = replace(spec, protect=Protect())
        warnings.append("replication is turned off, because the VM has a disk on a shared pool")
    if spec.ha is HaMode.RESTART and not (spec.protect.copies or all(shared)):
        spec = replace(spec, ha=HaMode.NONE)
        warnings.append(
            "high availability is turned off, because the VM has no replica and not all of its "
            "disks are on shared pools"
        )
    return PoolChoice(replace(spec, pool=pools[0]), tuple(pools[1:]), tuple(warnings))


def require_no_empty_pool(state: ClusterState, vm: VmRecord) -> None:
    """Refuse a restore in place that would fill the data directory, although a new drive waits."""
    for disk in disks_of(state, vm):
        pool = state.pools.get(disk.location.pool)
        if pool is not None and vm.node in empty_nodes(state, pool):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"pool {pool.spec.name} is empty on node {vm.node}. If its storage was replaced, "
                f"run '{accept_command(pool, vm.node)}' first. To restore elsewhere, name a pool",
                field="pool",
            )


def _blocker(state: ClusterState, name: str, tenant: str, nodes: Sequence[str]) -> str:
    """Return why no node can use the pool, or ''. Another tenant's pool counts as missing."""
    pool = state.pools.get(name)
    if pool is None or not pool.spec.admits(tenant):
        return f"there is no pool {name} for tenant {tenant}"
    reasons = [access_blocker(state, [name], node) for node in nodes]
    return reasons[0] if all(reasons) else ""
