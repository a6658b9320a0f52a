"""CephFS in place of a lab's shared directory, with one client for each host.

Each ceph-fuse process runs inside its host. A power loss therefore kills the client without ending
its session, and no mount is visible on this machine or outlives the lab.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

from tests.support.storage.ceph import Ceph, ceph_cluster
from tests.system.lab.ha.cluster import TIMEOUT_SECONDS, HaCluster
from tests.system.lab.moves.host import Host

FILE_SYSTEMS = ("directory", "cephfs")
MOUNT_POINT = "/mnt/shared"
_UNIT = f"""\
[Unit]
Wants=network-online.target
After=network-online.target
Before=blixardd.service libvirtd.service

[Service]
Type=forking
ExecStartPre=-mknod /dev/fuse c 10 229
ExecStartPre=-umount --lazy --no-canonicalize {MOUNT_POINT}
ExecStart=ceph-fuse --id lab {MOUNT_POINT}
TimeoutStartSec=infinity
# An evicted client cannot flush its data, and would never exit.
KillSignal=SIGKILL

[Install]
WantedBy=multi-user.target
"""


def shared_file_system(cluster: HaCluster, name: str) -> AbstractContextManager[object]:
    """Provide one of `FILE_SYSTEMS` at the hosts' mount point."""
    return mounted_cephfs(cluster) if name == "cephfs" else nullcontext()


@contextmanager
def mounted_cephfs(cluster: HaCluster) -> Iterator[Ceph]:
    """Run Ceph on this machine, and let each host mount CephFS now and at every boot."""
    cluster.lab("install", "ceph-fuse")
    subnet = cluster.env.first.address.rpartition(".")[0]
    with ceph_cluster(f"{subnet}.1") as ceph:
        ceph.add_cephfs()
        files = {
            "/etc/ceph/ceph.conf": f"[global]\nmon host = v2:{ceph.monitor}\n",
            "/etc/ceph/keyring": ceph("fs", "authorize", "cephfs", "client.lab", "/", "rw"),
            "/etc/systemd/system/cephfs.service": _UNIT,
        }
        for host in cluster.hosts.values():
            host.path("/etc/ceph").mkdir(exist_ok=True)
            for path, text in files.items():
                host.path(path).write_text(text)
            host.run("systemctl", "enable", "cephfs")
            remount(host)
        yield ceph


def remount(host: Host) -> None:
    """Replace the host's mount with the mount of a new client."""
    host.run("systemctl", "restart", "cephfs", seconds=TIMEOUT_SECONDS)
    assert host.run("findmnt", "-no", "FSTYPE", MOUNT_POINT).split() == ["fuse.ceph-fuse"]


def evict(ceph: Ceph, host: Host) -> None:
    """End the session of the host's client, which also puts the client on the OSDs' blocklist."""
    ceph("tell", "mds.a", "client", "evict", f"client_metadata.hostname={host.name}")
