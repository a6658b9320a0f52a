"""A disk in a real Ceph pool that another host has open, or that has outlived its host."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.replicated import commands as c
from blixard.model.vm import Firmware, Power, VmState
from tests.hypervisor.rbd_disks import RbdPool
from tests.reconcile.pools.test_rbd_disks import SECONDS, hosts, pool
from tests.support.clusters.in_process_hosts import Hosts
from tests.support.storage.ceph import Ceph
from tests.support.waiting import until

__all__ = ["hosts", "pool"]
pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

CLIENT = """
import sys, rados, rbd
pool, name = sys.argv[2].split("/")
with rados.Rados(conffile=sys.argv[1]) as ceph, ceph.open_ioctx(pool) as io, rbd.Image(io, name):
    input("open\\n")
    io.write_full("rbd_mirroring", b"")
    with io.watch("rbd_mirroring", print):
        input("mirroring\\n")
    io.remove_object("rbd_mirroring")
"""
"""Opens an image, and after a line of input registers as rbd-mirror does."""


async def start(hosts: Hosts, uuid: str) -> VmState:
    vm = hosts.state.vms[uuid]
    hosts.commit(
        c.ChangeVm(uuid=uuid, expect_revision=vm.revision, spec=vm.spec, power=Power.RUNNING)
    )
    await hosts.until(lambda: hosts.state.vms[uuid].settled, SECONDS)
    return hosts.state.vms[uuid].state


async def test_start_is_refused_while_another_host_has_the_disk_open(
    hosts: Hosts, pool: RbdPool, ceph: Ceph, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.vm.disk_locks.DEAD_CLIENT_SECONDS", 0.5)
    monkeypatch.setattr("blixard.reconcile.vm.disk_locks.own_addresses", lambda: {"192.0.2.1"})
    uuid = (await hosts.vm(pool="ceph", disk_mib=2, on=False)).uuid
    image, pipe = str(pool.layout.root_disk(uuid)).removeprefix("rbd:"), asyncio.subprocess.PIPE
    client = await asyncio.create_subprocess_exec(
        "/usr/bin/python3",
        "-c",
        CLIENT,
        f"{ceph.directory}/ceph.conf",
        image,
        stdin=pipe,
        stdout=pipe,
    )
    assert client.stdin is not None
    assert client.stdout is not None
    try:
        assert await client.stdout.readline() == b"open\n"
        assert await start(hosts, uuid) is VmState.FAILED
        assert "is open on host 127.0.0.1" in hosts.state.vms[uuid].report.message
        assert not await hosts.running(uuid)
        client.stdin.write(b"\n")
        assert await client.stdout.readline() == b"mirroring\n"
        assert await start(hosts, uuid) is VmState.RUNNING
    finally:
        await client.communicate(b"\n\n")


async def test_reinstalled_host_needs_no_image_and_gets_the_boot_state(
    hosts: Hosts, pool: RbdPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    uuid = (await hosts.vm(pool="ceph", disk_mib=2, firmware=Firmware.UEFI)).uuid
    host, disk = hosts["n1"], str(pool.layout.root_disk(uuid))
    files = host.layout.vm(uuid)
    files.nvram.write_bytes(b"boot entries")
    await until(
        lambda: host.backend.storage(disk).load_state(disk, "boot"),
        "the boot state is in Ceph",
        holds=lambda saved: b"boot entries" in saved,
    )
    (host.root.parent / "tiny").unlink()
    for method in ("hold", "fetch_if_missing"):
        monkeypatch.setattr(f"tests.support.clusters.in_process_hosts.FakeImages.{method}", None)
    async with host.vm_locks.lock(uuid):
        await host.backend.undefine(uuid, str(files.directory))
    assert await start(hosts, uuid) is VmState.RUNNING
    assert files.nvram.read_bytes() == b"boot entries"
