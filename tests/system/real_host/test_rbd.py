"""An RBD pool, with Debian's kernel, enforcing AppArmor, and the daemon in its systemd sandbox."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.client import Client
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.hypervisor.hosts import BASE_BYTES, READY, boot_sector
from tests.support.clusters.real_host import STATE, TIMEOUT_SECONDS, RealHost, denials
from tests.support.storage.ceph import Ceph, ceph_cluster, rbd_pool_spec
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

SECONDS = 900
NAME, POOL = "on-rbd", "ceph"


@pytest.fixture(scope="module")
def forwarded_ceph(host: RealHost) -> Iterator[Ceph]:
    """A Ceph on this machine, whose loopback addresses also work inside the host."""
    with ceph_cluster() as ceph:
        manager = json.loads(ceph("mgr", "dump"))["active_addrs"]
        (osd,) = json.loads(ceph("osd", "dump", "--format=json"))["osds"]
        addresses = f"{ceph.monitor} {manager} {osd['public_addrs']}"
        ports = sorted(set(re.findall(r"127\.0\.0\.1:(\d+)", addresses)))
        forwards = [f"-R127.0.0.1:{port}:127.0.0.1:{port}" for port in ports]
        control = ("ssh", "-F", "ssh_config", *forwards, "-O")
        subprocess.run((*control, "forward", "real-host"), cwd=STATE, check=True)
        yield ceph
        subprocess.run((*control, "cancel", "real-host"), cwd=STATE, check=True)


def test_a_confined_guest_boots_from_rbd_and_gets_a_volume(
    host: RealHost, client: Client, forwarded_ceph: Ceph, tmp_path: Path
) -> None:
    connection = forwarded_ceph.add_rbd_pool()
    client.set_pool(rbd_pool_spec(connection, POOL), ceph_key=connection.key)
    wait_until(lambda: not client.pool(POOL).nodes[0].problem, "the pool works", SECONDS)
    (tmp_path / "image").write_bytes(boot_sector(heeds_power_button=True).ljust(BASE_BYTES, b"\0"))
    client.upload_image(tmp_path / "image", "boot-sector", "1")

    spec = VmSpec(name=NAME, image="boot-sector", memory_mib=64, disk_mib=8, pool=POOL)
    client.create_vm(replace(spec, allow_host_loopback=True), power=Power.RUNNING)
    client.wait_vm(
        NAME, [WaitCondition.CONSOLE], console_text=READY.decode(), timeout_seconds=SECONDS
    )
    profile = host.run(f"cat /proc/$(cat /run/libvirt/qemu/{NAME}.pid)/attr/current")
    assert profile == f"libvirt-{client.vm(NAME).uuid} (enforce)"

    disks = (DiskSpec(volume="in-ceph", size_mib=4),)
    client.update_vm(VmSpec(name=NAME, disks=disks), update_mask=["disks"])
    wait_until(
        lambda: host.run(f"virsh domblklist {NAME}").count(f"{connection.pool}/blixard-") == 2,
        "the guest has the volume",
        SECONDS,
    )

    client.delete_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.ABSENT], timeout_seconds=SECONDS)
    client.delete_volume("in-ceph")
    wait_until(lambda: not forwarded_ceph.rbd("ls", connection.pool), "no image is left", SECONDS)
    wait_until(lambda: not client.pool(POOL).disks, "the pool has no disks", SECONDS)
    client.delete_pool(POOL)
    assert denials(host) == []
