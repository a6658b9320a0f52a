"""Finds the nodes that can take over a VM whose root disk is on a shared pool.

Such a node is treated as if it held a complete, current replica of the VM. The code for failover to
a replica therefore also works for shared pools.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET

from blixard.model.ha import HaMode
from blixard.model.pool import PoolFencing
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm import VmSpec, VmState
from blixard.state.cluster import ClusterState
from blixard.state.network.usage import has_networks_of
from blixard.state.pools import power_fencing
from blixard.state.pools.disks import access_blocker, disks_of
from blixard.state.pools.fencing import is_remote, mount_of
from blixard.state.pools.locks import describe_lock_expiry, shared_pools_of
from blixard.state.replay_levels import POOL_FENCING_LEVEL

_CHECKPOINT = "shared"


def as_replica(state: ClusterState, vm: VmRecord, node: str) -> StandbyRecord | None:
    """Return the VM's shared disks as a replica on `node`; None if the node cannot use them."""
    shared = [disk for disk in disks_of(state, vm) if disk.location.is_shared]
    is_created = vm.permit_epoch or (
        vm.report.state is not VmState.CREATING and vm.clone_of is UNSET
    )
    if not (vm.location.is_shared and is_created) or node == vm.node:
        return None
    if node not in state.nodes:  # A new member can report its pools before it has registered.
        return None
    if access_blocker(state, (disk.location.pool for disk in shared), node):
        return None
    return StandbyRecord(
        node=node,
        checkpoint=_CHECKPOINT,
        taken_at_ms=state.clock_ms,
        epoch=vm.permit_epoch,
        volumes=tuple(sorted(disk.ref.uuid for disk in shared if disk.ref.volume)),
    )


def as_replicas(state: ClusterState, vm: VmRecord) -> list[StandbyRecord]:
    """Return `as_replica` for every node that can use the VM's shared disks."""
    pool = state.pools.get(vm.location.pool)
    replicas = (as_replica(state, vm, node) for node in (pool.verified if pool else ()))
    return list(filter(None, replicas))


def local_volume_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why an automatic failover would leave a volume behind, or ''."""
    for disk in disks_of(state, vm):
        if not disk.location.is_shared:
            return f"{disk.description} is not on a shared pool"
    return ""


def fencing_blocker(state: ClusterState, vm: VmRecord, target: str) -> str:
    """Return why the VM's shared pools are unsafe for an automatic failover to `target`, or ''.

    A manual failover is exempt, because the operator confirms that the old host is off.
    """
    if state.level < POOL_FENCING_LEVEL or not vm.location.is_shared:
        return ""
    pools = shared_pools_of(state, vm)
    reasons = (power_fencing.takeover_blocker(state, pool, vm.node, target) for pool in pools)
    return next(filter(None, reasons), "")


def arming_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why a VM on a shared pool cannot fail over automatically, or ''."""
    if reason := local_volume_blocker(state, vm):
        return reason
    pool = state.pools.get(vm.location.pool)
    unsafe = []
    for node in pool.verified if pool else ():
        if as_replica(state, vm, node) and has_networks_of(state, node, vm):
            if not (reason := fencing_blocker(state, vm, node)):
                return ""
            unsafe.append(reason)
    if unsafe:
        return unsafe[0]
    if as_replicas(state, vm):
        return "no other node that can use the VM's shared pools has all of the VM's networks"
    return "no other node can use the VM's disks on shared pools yet"


def unsafe_pool_reason(state: ClusterState, spec: VmSpec, node: str) -> str:
    """Return why the pool of a VM's root disk is known to rule out its failover, or ''."""
    if (pool := state.pools.get(spec.pool)) is None:
        return ""
    fencing, reason = power_fencing.verdict(state, pool, node)
    if fencing is not PoolFencing.UNSAFE:
        return ""
    return f"the VM cannot fail over, because pool {spec.pool} is unsafe on node {node}: {reason}"


def ha_warnings(state: ClusterState, spec: VmSpec, node: str) -> tuple[str, ...]:
    """Return the warnings for a request that gives a VM high availability on a shared pool."""
    pool = state.pools.get(spec.pool)
    if pool is None or not pool.spec.shared or spec.ha is not HaMode.RESTART:
        return ()
    if reason := unsafe_pool_reason(state, spec, node):
        return (reason,)
    if power_fencing.is_used(state, pool, node):
        return (
            f"only a power-off fences a host on pool {spec.pool}: if the VM's node loses its "
            "lease, the leader powers off that host with all its guests",
        )
    if not is_remote(mount_of(pool, node)):
        return ()
    return (
        f"if a network outage cuts the VM's host off from both the cluster and pool {spec.pool}, "
        "the watchdog resets that host with all its guests: give the storage its own network path",
    )


def manual_failover_notes(state: ClusterState, vm: VmRecord) -> Iterator[str]:
    """Yield what an operator must know before confirming that the VM's host is off."""
    for pool in shared_pools_of(state, vm):
        if is_remote(mount := mount_of(pool, vm.node)):
            yield (
                f"the host of node {vm.node} must have been powered off or reset: a host that is "
                f"only disconnected can write to pool {pool.spec.name} later, even if its QEMU "
                "was killed"
            )
            yield f"the start waits for that host's locks: {describe_lock_expiry(mount)}"


def vms_covered_by(state: ClusterState, node: str) -> list[VmRecord]:
    """Return the highly available VMs on shared pools that may fail over to `node`."""
    pools = {
        name for name, pool in state.pools.items() if pool.spec.shared and node in pool.verified
    }
    if not pools:
        return []
    vms = (vm for vm in state.vms.values() if vm.spec.ha is HaMode.RESTART and vm.node != node)
    return sorted((vm for vm in vms if vm.location.pool in pools), key=lambda vm: vm.name)
