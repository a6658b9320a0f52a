"""Builds the records of shared pools for tests that run no pool loop."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.pool import (
    FencingReport,
    LockAnswer,
    PoolMount,
    PoolRecord,
    PoolReport,
    PoolSpec,
)
from blixard.model.pool_drivers import PoolDriver

NFS4 = PoolMount(file_system="nfs4", options=("rw", "vers=4.2", "hard", "local_lock=none"))
OCFS2 = PoolMount(file_system="ocfs2", options=("rw", "heartbeat=local"))
NFS3 = PoolMount(file_system="nfs", options=("rw", "vers=3", "hard", "local_lock=none"))


def with_safe_fencing(pool: PoolRecord, mount: PoolMount = NFS4) -> PoolRecord:
    """Return the pool after all of its nodes have passed the lock test on `mount`."""
    passed = LockAnswer(challenge=1, mount=mount.fingerprint, is_visible=True)
    reports = {}
    for node, report in pool.reports.items():
        results = {other: passed for other in pool.reports if other != node}
        reports[node] = replace(report, fencing=FencingReport(mount=mount, results=results))
    return replace(pool, reports=reports)


def as_rbd_pool(pool: PoolRecord) -> PoolRecord:
    """Return the pool as an RBD pool whose verified nodes may use Ceph's blocklist."""
    spec = PoolSpec(name=pool.spec.name, shared=True, driver=PoolDriver.RBD, ceph_pool="vms")
    reports = {node: PoolReport(token="fsid/1", may_blocklist=True) for node in pool.verified}
    return replace(pool, spec=spec, reports=reports)
