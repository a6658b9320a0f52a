"""Real guests on a Ceph with three OSDs, in an erasure-coded pool and in secure mode.

The test of a namespace needs hosts with libvirt 11.6 or later: see docs/development/testing.md.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import replace

import pytest

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, WaitCondition
from tests.support.storage.ceph import Ceph, rbd_pool_spec
from tests.system.lab.ha.cluster import STORE, Guest, HaCluster, ha_cluster, wait_for
from tests.system.lab.shared_storage import rbd
from tests.system.lab.test_pools import assert_no_write_is_lost, migrate

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

SECONDS = 300


@pytest.fixture(scope="module")
def lab() -> Iterator[HaCluster]:
    with ha_cluster("pytest-rbd-ec", os.environ.get("BLIXARD_RBD_LAB", "")) as running:
        yield running


@pytest.fixture(scope="module")
def ceph(lab: HaCluster) -> Ceph:
    ceph = rbd.start_ceph(lab.env)
    for host in lab.hosts.values():
        host.run("systemctl", "restart", "blixardd")  # The daemon has started without /etc/ceph.
    return ceph


@pytest.fixture(scope="module")
def connection(ceph: Ceph) -> CephConnection:
    connection = ceph.add_data_pool(ceph.connection(rbd.CEPH_POOL))
    # A client without Blixard's settings now offers only a mode that the OSDs refuse.
    ceph("tell", "osd.*", "config", "set", "ms_service_mode", "secure")
    ceph("config", "set", f"client.{connection.user}", "ms_client_mode", "crc")
    return replace(connection, is_secure=True)


@pytest.fixture
def cluster(lab: HaCluster, connection: CephConnection) -> HaCluster:
    lab.reset()
    for pool in lab.client.pools():
        lab.client.delete_pool(pool.spec.name)
    return lab


def start_guest(cluster: HaCluster, connection: CephConnection) -> Guest:
    cluster.client.set_pool(rbd_pool_spec(connection, rbd.POOL), ceph_key=connection.key)
    rbd.wait_usable(cluster)
    *_, node = cluster.hosts
    return rbd.start_rbd_guest(cluster, node)


def back_up_and_fail_over(cluster: HaCluster, ceph: Ceph, guest: Guest) -> None:
    client, fenced = cluster.client, rbd.blocklist(ceph)
    client.init_vm_backup_store(STORE, node=guest.node)
    assert [client.backup_vm(guest.name).incremental for _ in range(2)] == [False, True]
    counter = cluster.lines(guest)[0].counter
    vm = client.restore_vm(guest.name, new_name="restored", power=Power.RUNNING)
    restored = Guest(vm.spec.name, vm.uuid, vm.node, has_ha=False)
    cluster.wait_counting([restored])
    assert cluster.lines(restored)[0].counter > counter
    delete(cluster, restored)

    cluster.wait_protected([guest])
    cluster.lab("kill", guest.node)
    cluster.wait_failover([guest])
    assert rbd.blocklist(ceph).keys() - fenced.keys()
    cluster.repair()
    rbd.wait_usable(cluster)
    migrate(cluster, guest, guest.node)
    cluster.wait_counting([guest])
    assert_no_write_is_lost(cluster, guest)


def delete(cluster: HaCluster, guest: Guest) -> None:
    cluster.client.delete_vm(guest.name, force=True)
    cluster.client.wait_vm(guest.name, [WaitCondition.ABSENT], timeout_seconds=SECONDS)


def test_deleting_a_vm_frees_a_full_new_pool(
    cluster: HaCluster, ceph: Ceph, connection: CephConnection
) -> None:
    guest = start_guest(cluster, connection)
    for pool in (connection.data_pool, connection.pool):
        ceph.set_quota(pool, 100)
    wait_for(lambda: "quota" in cluster.client.pool(rbd.POOL).nodes[0].warning, "the warning")
    delete(cluster, guest)
    assert not ceph.rbd("ls", connection.pool)
    wait_for(lambda: not ceph.is_full(connection.data_pool), "the pool accepts writes")
    for pool in (connection.data_pool, connection.pool):
        ceph.set_quota(pool, 0)


def test_boot_backup_and_failover(
    cluster: HaCluster, ceph: Ceph, connection: CephConnection
) -> None:
    guest = start_guest(cluster, connection)
    for image in ceph.rbd("ls", connection.pool).split():
        assert f"data_pool: {connection.data_pool}" in ceph.rbd(
            "info", f"{connection.pool}/{image}"
        )
    back_up_and_fail_over(cluster, ceph, guest)


def test_a_namespace_works_or_is_refused_for_an_old_libvirt(
    cluster: HaCluster, ceph: Ceph, connection: CephConnection
) -> None:
    in_namespace = ceph.add_namespace(replace(connection, data_pool=""), "team")
    version = cluster.env.first.run("virsh", "--version")
    if tuple(map(int, version.split("."))) < (11, 6):
        with pytest.raises(BlixardError, match=r"libvirt 11\.6 or later"):
            start_guest(cluster, in_namespace)
    else:
        guest = start_guest(cluster, in_namespace)
        assert guest.uuid in ceph.rbd("ls", in_namespace.pool_spec)
        back_up_and_fail_over(cluster, ceph, guest)
