"""Explains the status of a VM whose shared disks are locked, or whose locks were revoked."""

from __future__ import annotations

from blixard.model.advice import Confirmation, advise
from blixard.model.ha import LeaseState
from blixard.model.pool import PoolMount, PoolRecord
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import disks_of
from blixard.state.pools.fencing import is_remote, mount_of

_WAITING = "waiting for the VM's shared disks"


def shared_pools_of(state: ClusterState, vm: VmRecord) -> list[PoolRecord]:
    """Return the shared pools that hold a VM's disks, sorted by name."""
    names = {disk.location.pool for disk in disks_of(state, vm) if disk.location.is_shared}
    return [state.pools[name] for name in sorted(names) if name in state.pools]


def lock_wait_message(mount: PoolMount) -> str:
    """Return the status of a VM whose disk is locked."""
    return f"{_WAITING}, which another host or process has locked: {describe_lock_expiry(mount)}"


def client_wait_message(use: str) -> str:
    """Return the status of a VM whose disk another host has open, as `use` describes."""
    return f"{_WAITING}: {use}"


def lock_expiry_seconds(mount: PoolMount) -> int:
    """Return how long a dead host's locks last with the file server's default settings, or 0."""
    if mount.is_cephfs:
        return 65  # The session timeout, which the metadata server checks every 5 s.
    if mount.file_system == "ocfs2":
        return 62  # 31 missed heartbeats, at intervals of 2 s.
    return 90 if mount.is_nfs4 else 0


def describe_lock_expiry(mount: PoolMount) -> str:
    """Return when a file system releases the locks of a dead host."""
    if mount.is_nfs4:
        return "the NFS server releases a dead host's locks after its lease time, 90 s by default"
    if mount.is_nfs:
        return (
            "an NFS 3 server keeps a dead host's locks until that host has booted, so boot the "
            "host or clear its locks on the server"
        )
    if mount.is_cephfs:
        return "Ceph releases a dead host's locks when it evicts the host, usually after 60 s"
    if mount.file_system == "ocfs2":
        return "OCFS2 releases a dead host's files when it evicts the host, usually after 60 s"
    return "a lock lasts until its process exits, or until the file server releases the lock"


def reset_wait_message(state: ClusterState, vm: VmRecord, now_ms: int, margin_ms: int) -> str:
    """Return why a VM that was failed over manually waits for its old host's watchdog, or ''.

    If the operator is wrong and the host is only cut off, the host's kernel can hold writes after
    the file server has released its locks. The host of an armed VM is certain to have dropped those
    writes once its lease and its watchdog have run out.
    """
    if not vm.recovery or vm.armed_epoch != vm.permit_epoch - 1:
        return ""
    source = vm.recovery.source
    lease = state.leases.get(source)
    if lease is None or lease.state is not LeaseState.ACTIVE or not lease.fences_itself:
        return ""
    fenced_at_ms = min(lease.renewed_at_ms, vm.recovery.at_ms) + lease.fenced_after_ms + margin_ms
    if now_ms >= fenced_at_ms or not unreachable_reason(state, source):
        return ""
    if not any(is_remote(mount_of(pool, source)) for pool in shared_pools_of(state, vm)):
        return ""
    return f"{_WAITING}, until the lease and the watchdog of node {source} have run out"


def lost_lock_advice(state: ClusterState, vm: VmRecord) -> str:
    """Return the remedy for a guest with shared disks that an I/O error has paused, or ''."""
    if not shared_pools_of(state, vm):
        return ""
    return (
        "if the guest stays paused while its pool is available, the file server has probably "
        f"revoked its locks: run {advise(f'vm restart {vm.name}', Confirmation.POWER_OFF)}"
    )
