"""Decides whether a shared pool is safe for automatic failover.

A failover is safe if no write of the old host can reach a disk after the new host has opened the
disk. That needs a suitable mount on both hosts, and a passed *lock test*: the new host has seen a
read lock of the old host, which is how QEMU detects that an image is in use. An RBD pool needs
the right to add to Ceph's blocklist instead: see `blixard.state.pools.ceph_clients`. On other
file systems a BMC can replace the locks: see `blixard.state.pools.power_fencing`.
"""

from __future__ import annotations

from itertools import permutations
from typing import NamedTuple

from msgspec import UNSET

from blixard.model.pool import FencingReport, PoolFencing, PoolMount, PoolRecord, PoolReport
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import problem_on

# Nodes can share a local file system if they are containers on one kernel. If separate kernels
# mount one block device, the lock test fails.
_LOCAL_FILE_SYSTEMS = frozenset(
    {"bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "xfs", "zfs"}
)
_LOCK_REMEDY = "enable file locking on the file server, and mount the pool without local locking"
_UNTESTED = "the lock test has not run yet: it needs two upgraded nodes with suitable mounts"


class Verdict(NamedTuple):
    """Whether a node's mount is safe. If not, `reason` has the cause and the remedy."""

    fencing: PoolFencing
    reason: str = ""


def report_of(pool: PoolRecord, node: str) -> FencingReport | None:
    """Return what a node has reported about its mount and its locks, or None."""
    report = pool.reports.get(node)
    return (report.fencing or None) if report else None


def mount_of(pool: PoolRecord, node: str) -> PoolMount:
    """Return a node's mount as last reported. The value is empty if there is no report."""
    report = report_of(pool, node)
    return report.mount if report else PoolMount()


def is_remote(mount: PoolMount) -> bool:
    """Return whether the mount is known to reach its storage over the network."""
    return bool(mount.file_system) and mount.file_system not in _LOCAL_FILE_SYSTEMS


def mount_hazard(mount: PoolMount) -> str:
    """Return why a mount is unsafe regardless of the lock test, with the remedy, or ''."""
    if mount.is_nfs:
        return _nfs_hazard(mount)
    if is_remote(mount) and not mount.is_cephfs:
        return (
            f"fencing is not known to work on the file system {mount.file_system}: move the disks "
            "to a pool on NFS 4 or CephFS"
        )
    return ""


def _nfs_hazard(mount: PoolMount) -> str:
    if not mount.is_nfs4:
        return (
            "NFS 3 accepts the writes of a host that has lost its locks, and does not release the "
            "locks of a dead host: mount the export with vers=4.2"
        )
    if {"soft", "softerr"}.intersection(mount.options):
        return (
            "on a soft NFS mount, a write that has timed out can still reach the server later: "
            "mount the export with the option hard"
        )
    if mount.recovers_lost_locks:
        return (
            "with recover_lost_locks, the NFS client keeps writing after it has lost a lock: write "
            "N to /sys/module/nfs/parameters/recover_lost_locks, and remove the module option"
        )
    return ""


def mount_advice(mount: PoolMount) -> str:
    """Return a recommendation for a mount that does not affect its safety, or ''."""
    if mount.file_system == "ceph" and "recover_session=clean" not in mount.options:
        return (
            "the mount stays unusable once Ceph has evicted this host: mount it with "
            "recover_session=clean"
        )
    return ""


def sees_locks(pool: PoolRecord, *, holder: str, observer: str) -> bool | None:
    """Return the result of a lock test; None if none has run with the nodes' current mounts."""
    report = report_of(pool, holder)
    result = report.results.get(observer) if report else None
    if result is None or result.mount != mount_of(pool, observer).fingerprint:
        return None
    return result.is_visible


def participants(state: ClusterState, pool: PoolRecord) -> dict[str, FencingReport]:
    """Return the reports of the nodes that take part in lock tests.

    A node that is cut off must not be tested: see `blixard.hypervisor.host.locks.is_locked`.
    """
    return {
        node: report
        for node in pool.verified
        if (report := report_of(pool, node)) is not None
        if not (problem_on(pool, node) or unreachable_reason(state, node))
        if not mount_hazard(report.mount)
    }


def is_test_pending(state: ClusterState, pool: PoolRecord) -> bool:
    """Return whether two nodes of the pool are about to complete their first lock test."""
    return pool.spec.shared and any(
        sees_locks(pool, holder=holder, observer=observer) is None
        for holder, observer in permutations(participants(state, pool), 2)
    )


def verdict(pool: PoolRecord, node: str) -> Verdict:
    """Return whether VMs can fail over between `node` and another node without a BMC."""
    if not pool.spec.shared:
        return Verdict(PoolFencing.NONE)
    if pool.spec.capabilities.blocklist:
        return _blocklist_verdict(pool, node)
    if hazard := mount_hazard(mount_of(pool, node)):
        return Verdict(PoolFencing.UNSAFE, hazard)
    failed = []
    for other in (name for name in pool.verified if name != node):
        results = {
            sees_locks(pool, holder=node, observer=other),
            sees_locks(pool, holder=other, observer=node),
        }
        if results == {True}:
            return Verdict(PoolFencing.SAFE)
        if False in results:
            failed.append(other)
    if failed:
        reason = f"file locks do not work between this node and {', '.join(failed)}: {_LOCK_REMEDY}"
        return Verdict(PoolFencing.UNSAFE, reason)
    return Verdict(PoolFencing.UNVERIFIED, _UNTESTED)


def _blocklist_verdict(pool: PoolRecord, node: str) -> Verdict:
    may_blocklist = pool.reports.get(node, PoolReport()).may_blocklist
    if may_blocklist is UNSET:
        return Verdict(PoolFencing.UNVERIFIED, "the node has not tested Ceph's blocklist yet")
    if not may_blocklist:
        return Verdict(
            PoolFencing.UNSAFE,
            f"the Ceph user client.{pool.spec.ceph_user} may not add to the blocklist: give the "
            "user the capability mon 'profile rbd'",
        )
    return Verdict(PoolFencing.SAFE)


def takeover_blocker(pool: PoolRecord, source: str, target: str) -> str:
    """Return why `target` must not automatically take over the disks of `source`, or ''."""
    name = pool.spec.name
    if pool.spec.capabilities.blocklist:
        reason = _blocklist_verdict(pool, target).reason
        return reason and f"pool {name} is unsafe for failover to node {target}: {reason}"
    for node in (source, target):
        if hazard := mount_hazard(mount_of(pool, node)):
            return f"pool {name} is unsafe for failover on node {node}: {hazard}"
    is_visible = sees_locks(pool, holder=source, observer=target)
    if is_visible is None:
        return f"nodes {source} and {target} have not tested their file locks in pool {name} yet"
    if not is_visible:
        return (
            f"pool {name} is unsafe for failover, because node {target} does not see the file "
            f"locks of node {source}: {_LOCK_REMEDY}"
        )
    return ""
