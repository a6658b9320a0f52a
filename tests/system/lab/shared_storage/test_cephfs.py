"""A shared pool on CephFS when a host's client is evicted, and when the OSDs hang."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blixard.model.pool import PoolSpec
from tests.support.storage.ceph import Ceph
from tests.support.waiting import is_unavailable, wait_until
from tests.system.lab.ha.cluster import Guest, HaCluster, ha_cluster
from tests.system.lab.shared_storage.cephfs import MOUNT_POINT, evict, mounted_cephfs, remount
from tests.system.lab.test_pools import assert_no_write_is_lost, power_cycle, start_ha_guest

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def cluster() -> Iterator[HaCluster]:
    with ha_cluster("pytest-cephfs") as running:
        yield running


@pytest.fixture(scope="module")
def ceph(cluster: HaCluster) -> Iterator[Ceph]:
    with mounted_cephfs(cluster) as running:
        cluster.client.set_pool(PoolSpec(name="nas", path=MOUNT_POINT, shared=True))
        yield running


@pytest.fixture
def guest(cluster: HaCluster, ceph: Ceph) -> Guest:
    wait_for_problems(cluster, set())
    cluster.reset()
    *_, node = cluster.hosts
    started = start_ha_guest(cluster, node)
    cluster.wait_protected([started])
    return started


def wait_for_problems(cluster: HaCluster, nodes: set[str]) -> dict[str, str]:
    """Wait until exactly these nodes report a problem with the pool, and return the problems."""
    return wait_until(
        lambda: {n.node: n.problem for n in cluster.client.pool("nas").nodes if n.problem},
        f"the nodes that cannot use the pool are {sorted(nodes)}",
        holds=lambda problems: problems.keys() == nodes,
        ignore=is_unavailable,
        poll_seconds=1,
    )


def test_hung_osds_are_reported_and_restart_no_guest(
    cluster: HaCluster, ceph: Ceph, guest: Guest
) -> None:
    with ceph.hung_osd():
        problems = wait_for_problems(cluster, set(cluster.hosts))
        assert all("does not respond" in problem for problem in problems.values()), problems
        cluster.start_guests([guest.node], ha=False)  # local disks are not affected
    wait_for_problems(cluster, set())
    cluster.wait_protected([guest])
    cluster.check_kept_memory([guest])
    cluster.check_no_reset()


def test_the_guest_of_an_evicted_client_restarts_on_another_host(
    cluster: HaCluster, ceph: Ceph, guest: Guest
) -> None:
    host = cluster.hosts[guest.node]
    evict(ceph, host)
    try:
        assert "mount" in wait_for_problems(cluster, {host.name})[host.name]
        cluster.wait_failover([guest])
    finally:
        remount(host)
    wait_for_problems(cluster, set())
    cluster.wait_protected([guest])
    power_cycle(cluster, guest)
    assert_no_write_is_lost(cluster, guest)
    cluster.check_record()
    cluster.check_no_reset()
