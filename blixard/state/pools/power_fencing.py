"""Allows an automatic failover on a shared pool whose locks cannot fence, such as OCFS2.

Nothing on such a pool keeps a second writer from a disk. *Power fencing* replaces the locks: a VM
is armed only if its host's BMC may cut the power, and fails over only after that BMC has reported
the host as off. Neither the lease's timeout nor a handover is enough.

An unsafe mount of NFS or CephFS does not qualify. A mount option repairs it, and an NFS 3 server
would keep the locks of a host that stays off.
"""

from __future__ import annotations

from blixard.model.ha import HaMode
from blixard.model.pool import PoolFencing, PoolMount, PoolRecord
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.pools import fencing
from blixard.state.pools.fencing import Verdict, mount_of
from blixard.state.pools.locks import shared_pools_of
from blixard.state.replay_levels import RELEASE_0_20_LEVEL


def is_used(state: ClusterState, pool: PoolRecord, node: str) -> bool:
    """Return whether only a power-off fences the guests that a node runs on this pool."""
    if state.level < RELEASE_0_20_LEVEL or not pool.spec.shared:
        return False
    # Without a report of the node's own mount, assume that it is like that of any other node.
    nodes = (node,) if mount_of(pool, node).file_system else pool.reports
    return any(_lacks_fencing_locks(mount_of(pool, name)) for name in nodes)


def _lacks_fencing_locks(mount: PoolMount) -> bool:
    return fencing.is_remote(mount) and not (mount.is_nfs or mount.is_cephfs)


def pool_of(state: ClusterState, vm: VmRecord, node: str = "") -> str:
    """Return a pool of the VM that needs power fencing on `node`, by default its own, or ''."""
    pools = shared_pools_of(state, vm) if vm.location.is_shared else ()
    return next((pool.spec.name for pool in pools if is_used(state, pool, node or vm.node)), "")


def is_confirmed(state: ClusterState, node: str) -> bool:
    """Return whether the node's BMC has reported "off" since the node's last sign of life."""
    lease = state.leases.get(node)
    return lease is not None and lease.is_confirmed_off


def awaits_power_off(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM may not fail over before its host's BMC has reported "off"."""
    return not is_confirmed(state, vm.node) and bool(pool_of(state, vm))


def is_needed(state: ClusterState, node: str) -> bool:
    """Return whether an armed VM of a failed node waits for the host's power-off."""
    return any(
        vm.is_armed and vm.spec.ha is HaMode.RESTART and awaits_power_off(state, vm)
        for vm in state.vms_on(node)
    )


def bmc_blocker(state: ClusterState, node: str) -> str:
    """Return why the leader could not power off the node's host, with the remedy, or ''."""
    bmc = state.bmcs.get(node)
    if bmc is None:
        return "the host has no BMC: configure a BMC that may power off the host"
    if not bmc.settings.power_off:
        return "the host's BMC may not cut the power: set the BMC's option power_off"
    if not bmc.is_verified:
        return "the host's BMC is not verified: repair the BMC or its settings"
    return ""


def verdict(state: ClusterState, pool: PoolRecord, node: str) -> Verdict:
    """Return whether the VMs of `node` can safely fail over, by locks or by power fencing."""
    file_system = mount_of(pool, node).file_system
    if not (file_system and is_used(state, pool, node)):
        return fencing.verdict(pool, node)
    cause = f"only a power-off fences a host on the file system {file_system}"
    if reason := bmc_blocker(state, node):
        return Verdict(PoolFencing.UNSAFE, f"{cause}, and {reason}")
    return Verdict(PoolFencing.SAFE, f"{cause}, so a failover waits for the host's BMC")


def takeover_blocker(state: ClusterState, pool: PoolRecord, source: str, target: str) -> str:
    """Like `fencing.takeover_blocker`, but a BMC can replace the locks."""
    if not is_used(state, pool, source):
        return fencing.takeover_blocker(pool, source, target)
    name = pool.spec.name
    # A confirmation stays true if the BMC fails or is removed afterwards.
    if not is_confirmed(state, source) and (reason := bmc_blocker(state, source)):
        return f"a failover on pool {name} must power off node {source}, but {reason}"
    if not _lacks_fencing_locks(mount_of(pool, target)):
        return f"nodes {source} and {target} have not mounted pool {name} with the same file system"
    return ""
