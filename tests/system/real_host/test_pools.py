"""A shared pool on NFS, with Debian's kernel, AppArmor, and the daemon in its systemd sandbox."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blixard.client import Client
from blixard.model.pool import PoolSpec
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.real_host import (
    STOP_NFS_SERVER,
    TIMEOUT_SECONDS,
    RealHost,
    await_guest,
    denials,
    in_guest,
)
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

SECONDS = 900
MARKER = "written on NFS"
NFS = """set -e
mkdir -p /srv/pool /mnt/pool
echo '/srv/pool 127.0.0.1(rw,no_root_squash,no_subtree_check)' >/etc/exports
systemctl start nfs-server
mount -t nfs4 127.0.0.1:/srv/pool /mnt/pool
"""


@pytest.fixture(scope="module")
def guest(host: RealHost, client: Client, vm: str) -> Iterator[str]:
    """The name of a running VM whose root disk is on NFS."""
    host.run(NFS)
    client.set_pool(PoolSpec(name="nfs", path="/mnt/pool", shared=True))
    wait_until(lambda: not problem(client), "the node can use the pool", SECONDS)
    client.create_vm(
        VmSpec(name="on-nfs", image="tiny:1", memory_mib=160, pool="nfs"), power=Power.RUNNING
    )
    await_guest(client, "on-nfs")
    yield "on-nfs"
    host.run("systemctl start nfs-server")
    client.delete_vm("on-nfs", force=True)
    client.wait_vm("on-nfs", (WaitCondition.ABSENT,), timeout_seconds=SECONDS)
    assert host.run("find /srv/pool -name '*.qcow2'") == ""
    client.delete_pool("nfs")
    host.run(f"umount /mnt/pool && {STOP_NFS_SERVER}")


def problem(client: Client) -> str:
    return client.pool("nfs").nodes[0].problem


def test_a_volume_moves_to_nfs_and_back(
    host: RealHost, client: Client, vm: str, guest: str
) -> None:
    def move(pool: str) -> None:
        client.apply_volume("data", pool=pool or "default")
        wait_until(
            lambda: client.volume("data").current_pool == pool, "the volume has moved", SECONDS
        )
        # The move is committed while the guest is paused, and the VM's status omits that pause.
        wait_until(lambda: host.run(f"virsh domstate {vm}") == "running", "it resumes", SECONDS)
        await_guest(client, vm)

    move("nfs")
    assert "/mnt/pool/" in host.run(f"virsh domblklist {vm}")
    in_guest(client, vm, f"echo {MARKER} | dd of=/dev/vdc conv=fsync")
    move("")
    assert in_guest(client, vm, "echo 3 >/proc/sys/vm/drop_caches; head -n1 /dev/vdc") == MARKER
    assert denials(host) == []


def test_a_stopped_nfs_server_stalls_nothing_else(
    host: RealHost, client: Client, vm: str, guest: str
) -> None:
    host.run(STOP_NFS_SERVER)
    # QEMU then has a read under way, which hangs until the server returns.
    in_guest(client, guest, "dd if=/dev/vda of=/dev/null bs=1M >/dev/null 2>&1 &")
    wait_until(lambda: "does not respond" in problem(client), "the pool is reported", SECONDS)
    assert "does not respond" in client.vm(guest).status.message

    client.create_vm(VmSpec(name="local", image="tiny:1", memory_mib=64), power=Power.RUNNING)
    client.wait_vm("local", (WaitCondition.RUNNING,), timeout_seconds=SECONDS)
    client.delete_vm("local", force=True)
    client.wait_vm("local", (WaitCondition.ABSENT,), timeout_seconds=SECONDS)
    in_guest(client, vm, "dd if=/dev/zero of=/dev/vdc count=1 conv=fsync")
    host.run("systemctl restart blixardd")
    await_guest(client, vm)

    host.run("systemctl start nfs-server")
    wait_until(lambda: not problem(client), "the pool is back", SECONDS)
    client.wait_vm(guest, (WaitCondition.RUNNING, WaitCondition.AGENT), timeout_seconds=SECONDS)
    in_guest(client, guest, "dd if=/dev/vda of=/dev/null bs=1M count=1")
    assert denials(host) == []
