"""An RBD pool for a lab cluster, on the Ceph that `scripts/lab ceph` starts."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from blixard.model.pool import PoolFencing
from blixard.model.standby import Protect
from tests.support.storage.ceph import Ceph, rbd_pool_spec
from tests.system.lab.ha.cluster import Guest, HaCluster, wait_for
from tests.system.lab.moves.cluster import LabEnvironment
from tests.system.lab.moves.host import Host

POOL, CEPH_POOL = "ceph", "vms"
_CUT = """
table inet ceph_cut {
    chain output {
        type filter hook output priority 0
        ip daddr $ceph tcp dport { 3300, 6800-7568 } drop
    }
}
"""


def start_ceph(env: LabEnvironment) -> Ceph:
    """Start the lab's Ceph, which has the pool CEPH_POOL."""
    env.lab("ceph")
    subnet = env.first.address.rpartition(".")[0]
    return Ceph(env.lab.directory / "ceph", f"{subnet}.1:3300")


def add_rbd_pool(cluster: HaCluster) -> Ceph:
    """Start the lab's Ceph, and create a pool that is safe for failover on all nodes."""
    ceph = start_ceph(cluster.env)
    connection = ceph.connection(CEPH_POOL)
    cluster.client.set_pool(rbd_pool_spec(connection, POOL), ceph_key=connection.key)
    wait_usable(cluster)
    return ceph


def wait_usable(cluster: HaCluster) -> None:
    """Wait until all nodes can use the pool."""
    wait_for(
        lambda: all(
            node.fencing is PoolFencing.SAFE and not node.problem
            for node in cluster.client.pool(POOL).nodes
        ),
        "all nodes can use the RBD pool",
    )


def start_rbd_guest(cluster: HaCluster, node: str) -> Guest:
    """Start a counting guest in the pool, and wait until it is protected."""
    return cluster.start_guests([node], pool=POOL, ha=True, protect=Protect())[0]


def image_of(ceph: Ceph, uuid: str) -> str:
    """Return ``POOL/IMAGE`` for the root disk of a VM, or for a volume."""
    (name,) = (name for name in ceph.rbd("ls", CEPH_POOL).split() if name.endswith(uuid))
    return f"{CEPH_POOL}/{name}"


def checksum(ceph: Ceph, image: str) -> str:
    """Return the SHA-256 of an image as Ceph stores it."""
    with TemporaryDirectory() as directory:
        ceph.rbd("export", "--no-progress", image, f"{directory}/disk")
        return hashlib.sha256(Path(directory, "disk").read_bytes()).hexdigest()


def blocklist(ceph: Ceph) -> dict[str, str]:
    """Return the expiry of each entry of Ceph's blocklist, by address."""
    entries, _ = json.JSONDecoder().raw_decode(ceph("osd", "blocklist", "ls", "-f", "json").strip())
    return {entry["addr"]: entry["until"] for entry in entries}


@contextmanager
def cut_from_ceph(host: Host) -> Iterator[None]:
    """Drop a host's packets to the lab's Ceph."""
    host.path("/run/ceph-cut.nft").write_text(
        f"define ceph = {host.address.rpartition('.')[0]}.1{_CUT}"
    )
    host.run("nft", "--file", "/run/ceph-cut.nft")
    try:
        yield
    finally:
        host.run("nft", "delete", "table", "inet", "ceph_cut", check=False)
