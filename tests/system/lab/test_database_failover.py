"""A host loses power under a guest that commits SQLite transactions to a volume on a shared pool.

The guest prints each transaction's number to its serial console after the commit has returned.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from blixard.model.ha import HaMode
from blixard.model.pool import PoolSpec
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import ROOT
from tests.system.lab.ha.cluster import TIMEOUT_SECONDS, Guest, HaCluster, ha_cluster, wait_for
from tests.system.lab.shared_storage import rbd
from tests.system.lab.shared_storage.cephfs import FILE_SYSTEMS, shared_file_system
from tests.system.lab.test_vxlan import shell

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

SQLITE = "/usr/bin/sqlite3"
VOLUME_MIB = 64
MOUNT = "mkdir /data && mount -t ext4 /dev/vdc /data"
DATABASE = f"chroot /data {SQLITE} -bail /ledger.db"
COMMIT = f"""{{
    echo 'pragma synchronous = extra; create table ledger (id integer primary key, payload);'
    yes "insert into ledger (payload) values (randomblob(3000));
         select 'committed ' || last_insert_rowid() || ';';"
}} | {DATABASE} >/dev/ttyS0 2>&1 &"""


def file_system_with_sqlite(directory: Path) -> Path:
    """Return an ext4 image with this machine's sqlite3, because the guest has only busybox."""
    root, image = directory / "root", directory / "volume.raw"
    libraries = subprocess.run(["ldd", SQLITE], capture_output=True, text=True, check=True).stdout
    for path in (SQLITE, *re.findall(r"(/\S+) \(0x", libraries)):
        copy = root / path.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", root, image, f"{VOLUME_MIB}M"], check=True)
    return image


def start_database(cluster: HaCluster, node: str, directory: Path, *, on_rbd: bool) -> Guest:
    client, image = cluster.client, ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    subprocess.run([ROOT / "scripts/guest-image", image], check=True, capture_output=True)
    client.upload_image(image, "tiny", "1")
    ceph, pool = (rbd.add_rbd_pool(cluster), rbd.POOL) if on_rbd else (None, "nas")
    if ceph is None:
        client.set_pool(PoolSpec(name=pool, path="/mnt/shared", shared=True, plain_directory=True))
    wait_for(lambda: not any(n.problem for n in client.pool(pool).nodes), "the pool is usable")
    disks = (DiskSpec(volume="ledger", size_mib=VOLUME_MIB),)
    spec = VmSpec(
        name="db", image="tiny", memory_mib=192, pool=pool, disks=disks, ha=HaMode.RESTART
    )
    vm = client.create_vm(spec, power=Power.STOPPED, on_node=node)
    client.wait_vm("db", [WaitCondition.DEFINED], timeout_seconds=TIMEOUT_SECONDS)

    content, uuid = file_system_with_sqlite(directory), client.volume("ledger").uuid
    if ceph is None:
        host, raw = cluster.hosts[node], "/var/tmp/volume.raw"
        shutil.copy(content, host.path(raw))
        volume = host.run("find", "/mnt/shared", "-name", f"{uuid}.qcow2")
        host.run("qemu-img", "convert", "-n", "-f", "raw", "-O", "qcow2", raw, volume.strip())
    else:
        target = f"rbd:{rbd.image_of(ceph, uuid)}:conf={ceph.directory}/ceph.conf"
        subprocess.run(["qemu-img", "convert", "-n", "-f", "raw", content, target], check=True)
    client.start_vm("db")
    client.wait_vm("db", [WaitCondition.AGENT], timeout_seconds=TIMEOUT_SECONDS)
    shell(cluster.env, "db", f"{MOUNT} && ({COMMIT}) >/dev/null 2>&1")
    return Guest("db", vm.uuid, node, has_ha=True)


@pytest.mark.parametrize("storage", [*FILE_SYSTEMS, "rbd"])
def test_every_acknowledged_transaction_survives_a_power_loss(tmp_path: Path, storage: str) -> None:
    with ha_cluster("pytest-database") as cluster, shared_file_system(cluster, storage):
        *_, victim = cluster.hosts
        client = cluster.client
        guest = start_database(cluster, victim, tmp_path, on_rbd=storage == "rbd")
        directory = cluster.env.lab.disk(victim) / "var/lib/blixard/vms" / guest.uuid

        def acknowledged() -> int:
            log = (directory / "console.log").read_bytes()
            return max(map(int, re.findall(rb"committed (\d+);", log)), default=0)

        cluster.wait_protected([guest])
        protected_at = acknowledged()
        wait_for(lambda: acknowledged() > protected_at + 200, "the guest commits transactions")
        cluster.lab("kill", victim)

        wait_for(lambda: client.vm("db").node != victim, "the VM has failed over")
        client.wait_vm("db", [WaitCondition.AGENT], timeout_seconds=TIMEOUT_SECONDS)
        query = "pragma integrity_check; select count(*), max(id) from ledger"
        output = client.exec_vm("db", ("sh", "-c", f"{MOUNT} && {DATABASE} '{query}'"))
        verdict, rows = b"".join(item.stdout for item in output).decode().split()
        count, newest = map(int, rows.split("|"))
        print(f"{acknowledged()} transactions were acknowledged, and the database has {count}")
        assert (verdict, count) == ("ok", newest)
        assert count >= acknowledged()
