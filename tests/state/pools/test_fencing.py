"""Which mounts and which results of the lock test allow an automatic failover."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace

from blixard.model.pool import PoolFencing, PoolMount, PoolRecord, PoolReport, PoolSpec
from blixard.state.pools.fencing import mount_advice, report_of, takeover_blocker, verdict
from tests.support.storage.pools import NFS3, NFS4, with_safe_fencing

NODES = ("n1", "n2", "n3")
UNTESTED = PoolRecord(
    spec=PoolSpec(name="nas", path="/mnt/nas", shared=True),
    id="0" * 16,
    reports={node: PoolReport(token=node) for node in NODES},
    verified=NODES,
)
CEPH = PoolMount(file_system="ceph", options=("rw", "acl"))


def with_mount(pool: PoolRecord, node: str, mount: PoolMount) -> PoolRecord:
    fencing = report_of(pool, node)
    assert fencing
    report = replace(pool.reports[node], fencing=replace(fencing, mount=mount, results={}))
    return replace(pool, reports=pool.reports | {node: report})


@pytest.mark.parametrize(
    "mount", [NFS4, CEPH, PoolMount(file_system="fuse.ceph-fuse"), PoolMount(file_system="ext4")]
)
def test_a_suitable_mount_is_safe_after_the_lock_test(mount: PoolMount) -> None:
    pool = with_safe_fencing(UNTESTED, mount)
    assert verdict(pool, "n1") == (PoolFencing.SAFE, "")
    assert not takeover_blocker(pool, "n1", "n2")


@pytest.mark.parametrize(
    ("mount", "remedy"),
    [
        (NFS3, "vers=4.2"),
        (replace(NFS3, options=("vers=3", "nolock", "local_lock=all")), "vers=4.2"),
        (replace(NFS4, options=("vers=4.2", "soft")), "option hard"),
        (replace(NFS4, options=("vers=4.2", "softerr")), "option hard"),
        (replace(NFS4, recovers_lost_locks=True), "write N"),
        (PoolMount(file_system="cifs"), "NFS 4 or CephFS"),
    ],
)
def test_an_unsuitable_mount_is_unsafe_even_if_locks_work(mount: PoolMount, remedy: str) -> None:
    pool = with_safe_fencing(UNTESTED, mount)
    assert verdict(pool, "n1").fencing is PoolFencing.UNSAFE
    assert remedy in verdict(pool, "n1").reason
    assert remedy in takeover_blocker(pool, "n1", "n2")


def test_one_unsafe_node_is_neither_source_nor_target() -> None:
    pool = with_mount(with_safe_fencing(UNTESTED), "n3", NFS3)
    assert "on node n3" in takeover_blocker(pool, "n1", "n3")
    assert "on node n3" in takeover_blocker(pool, "n3", "n1")
    assert not takeover_blocker(pool, "n1", "n2")
    assert verdict(pool, "n1").fencing is PoolFencing.SAFE


def test_a_result_does_not_apply_to_a_mount_with_other_options() -> None:
    pool = with_mount(with_safe_fencing(UNTESTED), "n2", replace(NFS4, options=("vers=4.1",)))
    assert verdict(pool, "n2").fencing is PoolFencing.UNVERIFIED
    assert "have not tested" in takeover_blocker(pool, "n1", "n2")


def test_a_missing_report_is_not_safe() -> None:
    assert verdict(UNTESTED, "n1").fencing is PoolFencing.UNVERIFIED
    assert takeover_blocker(UNTESTED, "n1", "n2")


def test_a_report_without_fencing_is_encoded_as_in_version_0_13() -> None:
    assert list(msgspec.to_builtins(PoolReport())) == ["token", "problem", "size_mib", "free_mib"]


def test_the_kernel_client_of_cephfs_should_recover_its_session() -> None:
    assert "recover_session=clean" in mount_advice(CEPH)
    assert not mount_advice(replace(CEPH, options=("recover_session=clean",)))
