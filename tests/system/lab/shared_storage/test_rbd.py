"""High availability on an RBD pool with real guests: frozen hosts, outages and a hung Ceph.

`test_database_failover.py` covers the loss of power.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode, HaState
from blixard.model.pool import PoolSpec
from blixard.model.problem import ProblemKind
from blixard.model.vm import Power, VmSpec, VmState
from tests.support.storage.ceph import Ceph
from tests.system.lab.ha import guest as boot_sector
from tests.system.lab.ha.cluster import (
    DAEMON,
    GUARD,
    MEMORY_MIB,
    STORE,
    Guest,
    HaCluster,
    ha_cluster,
    wait_for,
)
from tests.system.lab.moves.host import Host
from tests.system.lab.shared_storage import rbd
from tests.system.lab.test_pools import assert_no_write_is_lost, migrate, power_cycle

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

READER = """
    31c0 8ed8 b442 >disk            ; ds = 0, and read a sector
    30e4 cd16                       ; wait for a key
    ff06007e b443 >disk             ; change the sector, and write it
halt:
    f4 eb +halt
disk:
    30c0 b280 be @packet cd13 c3
packet:
    1000 0100 007e0000 0100000000000000
"""
"""A guest that only reads until a key is pressed, and so never takes the image's lock."""


@pytest.fixture(scope="module")
def lab() -> Iterator[HaCluster]:
    with ha_cluster("pytest-rbd") as running:
        yield running


@pytest.fixture(scope="module")
def lab_ceph(lab: HaCluster) -> Ceph:
    return rbd.add_rbd_pool(lab)


@pytest.fixture
def cluster(lab: HaCluster, lab_ceph: Ceph) -> HaCluster:
    lab.reset()
    rbd.wait_usable(lab)
    return lab


def start_reader(cluster: HaCluster, node: str, directory: Path) -> Guest:
    (directory / "reader.img").write_bytes(boot_sector.disk_image(READER))
    cluster.client.upload_image(directory / "reader.img", "reader", "1")
    spec = VmSpec(
        name="reader", image="reader", memory_mib=MEMORY_MIB, pool=rbd.POOL, ha=HaMode.RESTART
    )
    guest = Guest(
        "reader",
        cluster.client.create_vm(spec, power=Power.RUNNING, on_node=node).uuid,
        node,
        has_ha=True,
    )
    cluster.wait_protected([guest])
    return guest


def freeze_until_takeover(cluster: HaCluster, guest: Guest) -> Host:
    """Freeze the guest's host and its watchdog, so that only Ceph can stop the guest's writes."""
    host = cluster.hosts[guest.node]
    # Otherwise the guard would kill the guest as soon as the host is thawed.
    host.suspend(GUARD)
    host.suspend(DAEMON)
    cluster.lab("freeze", host.name)
    wait_for(
        lambda: (
            (vm := cluster.client.vm(guest.name)).node != host.name
            and vm.status.state is VmState.RUNNING
        ),
        "the VM runs on another host",
    )
    cluster.expect_resets(host.name)  # The watchdog continues after the thaw, and is not fed.
    return host


def wait_for_rejected_write(host: Host, guest: Guest) -> None:
    wait_for(
        lambda: "I/O error" in host.run("virsh", "domstate", "--reason", guest.uuid, check=False),
        "Ceph has rejected a write of the old guest",
        poll_seconds=0.1,
    )


def test_no_write_of_a_thawed_host_lands(cluster: HaCluster, lab_ceph: Ceph) -> None:
    *_, node = cluster.hosts
    guest = rbd.start_rbd_guest(cluster, node)
    (neighbour,) = cluster.start_guests([node], ha=False, pool=rbd.POOL)
    before, image = rbd.blocklist(lab_ceph), rbd.image_of(lab_ceph, guest.uuid)
    host = freeze_until_takeover(cluster, guest)
    cluster.wait_failover([guest])
    wait_for(lambda: cluster.lines(guest)[-1].uptime > 2, "the new guest has written")
    assert_no_write_is_lost(cluster, guest)
    cluster.client.stop_vm(guest.name, force=True)
    wait_for(lambda: cluster.client.vm(guest.name).status.state is VmState.STOPPED, "it is off")
    expected = rbd.checksum(lab_ceph, image)

    cluster.lab("thaw", node)
    wait_for_rejected_write(host, guest)
    host.resume(GUARD)
    host.resume(DAEMON)
    assert rbd.checksum(lab_ceph, image) == expected
    ((address, until),) = rbd.blocklist(lab_ceph).items() - before.items()
    assert address.startswith(f"{host.address}:0/")
    assert datetime.fromisoformat(until).year > datetime.now(UTC).year + 5
    if not cluster.resets():
        cluster.check_kept_memory([neighbour])

    cluster.repair()
    cluster.client.start_vm(guest.name)
    cluster.wait_protected([guest])
    migrate(cluster, guest, node)
    cluster.wait_protected([guest])
    assert rbd.blocklist(lab_ceph).keys() - before.keys() == {address}


@pytest.mark.parametrize("is_fenced", [True, False], ids=["fenced", "control"])
def test_a_thawed_guest_that_had_only_read_cannot_write(
    cluster: HaCluster, lab_ceph: Ceph, tmp_path: Path, is_fenced: bool
) -> None:
    """The control removes the entry from the blocklist, and the stale write must then land."""
    *_, node = cluster.hosts
    guest, before = start_reader(cluster, node, tmp_path), rbd.blocklist(lab_ceph)
    image = rbd.image_of(lab_ceph, guest.uuid)
    assert not lab_ceph.rbd("lock", "ls", image)
    host = freeze_until_takeover(cluster, guest)
    expected = rbd.checksum(lab_ceph, image)
    (address,) = rbd.blocklist(lab_ceph).keys() - before.keys()
    if not is_fenced:
        lab_ceph("osd", "blocklist", "rm", address)

    cluster.lab("thaw", node)
    host.run("virsh", "send-key", guest.uuid, "KEY_A")
    if is_fenced:
        wait_for_rejected_write(host, guest)
        assert rbd.checksum(lab_ceph, image) == expected
    else:
        wait_for(lambda: rbd.checksum(lab_ceph, image) != expected, "the stale write lands", 60)


def test_a_network_outage_resets_no_host(cluster: HaCluster) -> None:
    *_, node = cluster.hosts
    guest = rbd.start_rbd_guest(cluster, node)
    (neighbour,) = cluster.start_guests([node], ha=False, pool=rbd.POOL)
    with rbd.cut_from_ceph(cluster.hosts[node]):
        cluster.lab("cut", node)
        cluster.wait_failover([guest])
        assert not cluster.hosts[node].find("qemu-system", guest.uuid)
    cluster.repair()
    rbd.wait_usable(cluster)
    cluster.check_kept_memory([neighbour])
    cluster.wait_protected([guest])
    assert_no_write_is_lost(cluster, guest)
    cluster.check_record()
    cluster.check_no_reset()


def test_a_guest_leaves_a_host_that_has_lost_only_ceph(cluster: HaCluster) -> None:
    *_, node = cluster.hosts
    guest = rbd.start_rbd_guest(cluster, node)
    cluster.start_guests([node], ha=False)
    with rbd.cut_from_ceph(cluster.hosts[node]):
        cluster.wait_failover([guest])
    cluster.wait_protected([guest])
    assert_no_write_is_lost(cluster, guest)
    cluster.check_no_expiry()
    cluster.check_no_reset()


def test_a_hung_ceph_is_a_problem_and_stalls_only_its_guests(
    cluster: HaCluster, lab_ceph: Ceph
) -> None:
    client, (_, other_node, node) = cluster.client, cluster.hosts
    guest = rbd.start_rbd_guest(cluster, node)
    (paused,) = cluster.start_guests([node], ha=False, pool=rbd.POOL)
    client.init_vm_backup_store(STORE, node=node)
    client.set_pool(PoolSpec(name="local", path="/srv", plain_directory=True))
    wait_for(lambda: not any(found.problem for found in client.pool("local").nodes), "it works")
    with lab_ceph.hung_osd():
        wait_for(
            lambda: all(found.problem for found in cluster.client.pool(rbd.POOL).nodes),
            "all nodes report the problem",
        )
        problems = {problem.kind: problem for problem in cluster.client.problems().problems}
        assert "Ceph does not answer" in problems[ProblemKind.POOL_UNAVAILABLE].detail
        assert cluster.status(guest).state is not HaState.PROTECTED
        with pytest.raises(BlixardError, match="Ceph does not answer"):
            client.backup_vm(guest.name)
        client.pause_vm(paused.name)
        wait_for(lambda: "Ceph" in client.vm(paused.name).status.message, "the pause waits")

        (local,) = cluster.start_guests([node], ha=False, pool="local")
        power_cycle(cluster, local)
        client.backup_vm(local.name)
        migrate(cluster, local, other_node)
        cluster.wait_counting([local])
        assert {vm.uuid for vm in client.list_vms()} == {guest.uuid, paused.uuid, local.uuid}
        client.stop_vm(paused.name, force=True)
        wait_for(lambda: client.vm(paused.name).status.state is VmState.STOPPED, "it is off")
    cluster.wait_protected([guest])
    cluster.check_kept_memory([guest])
    assert_no_write_is_lost(cluster, guest)
    cluster.check_no_reset()
