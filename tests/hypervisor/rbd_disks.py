"""Gives a test an RBD pool of its own, and reads disks without going through a backend."""

from __future__ import annotations

import dataclasses
import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.host.layout import RbdLayout
from blixard.hypervisor.host.rbd_names import is_rbd
from tests.support.storage.ceph import Ceph


@dataclasses.dataclass(frozen=True)
class RbdPool:
    """A Blixard pool with a random ID, in the Ceph pool that all tests share."""

    ceph: Ceph
    connection: CephConnection

    @property
    def layout(self) -> RbdLayout:
        return RbdLayout(self.connection.pool_spec, self.connection.pool_id)

    def find_connection(self, pool_id: str) -> CephConnection | None:
        return self.connection if pool_id == self.connection.pool_id else None

    def images(self) -> list[str]:
        """Return the pool's images, without the prefix that they all have."""
        prefix = f"blixard-{self.connection.pool_id}-"
        listed = self.ceph.rbd("ls", self.connection.pool_spec).split()
        return sorted(name.removeprefix(prefix) for name in listed if name.startswith(prefix))

    def snapshots(self, path: str) -> list[str]:
        rows = self.ceph.rbd("snap", "ls", path.removeprefix("rbd:")).splitlines()[1:]
        return [row.split()[1] for row in rows]

    def read(self, path: str) -> bytes:
        """Return all of a small disk, which may also be a file."""
        with tempfile.TemporaryDirectory() as directory:
            raw = Path(directory, "raw")
            if is_rbd(path):
                self.ceph.rbd("export", "--no-progress", path.removeprefix("rbd:"), str(raw))
            else:
                subprocess.run(("qemu-img", "convert", "-f", "qcow2", path, raw), check=True)
            return raw.read_bytes()


@contextmanager
def own_rbd_pool(ceph: Ceph, shared: CephConnection) -> Iterator[RbdPool]:
    """Yield a pool, and remove its remaining images afterwards."""
    pool = RbdPool(ceph, dataclasses.replace(shared, pool_id=secrets.token_hex(8)))
    yield pool
    for name in reversed(pool.images()):  # base images last
        spec = f"{shared.pool_spec}/blixard-{pool.connection.pool_id}-{name}"
        ceph.rbd("snap", "purge", "--no-progress", spec)
        ceph.rbd("rm", "--no-progress", spec)


def differing_sectors(actual: bytes, expected: bytes | bytearray) -> list[int]:
    """Return the first few offsets at which two disks of the same size differ."""
    assert len(actual) == len(expected)
    starts = range(0, len(actual), 512) if actual != expected else ()
    return [at for at in starts if actual[at : at + 512] != expected[at : at + 512]][:10]
