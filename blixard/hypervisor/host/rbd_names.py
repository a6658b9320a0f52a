"""Defines the names of Blixard's images in a Ceph pool. No I/O.

A disk in an RBD pool has the path ``rbd:CEPH_POOL/IMAGE``, as in QEMU. If the pool has a namespace,
``CEPH_POOL`` stands for ``POOL/NAMESPACE``. The images are::

    blixard-<id>-vm-<uuid>            a root disk
    blixard-<id>-vm-<uuid>.draft      a root disk that is being copied for a clone
    blixard-<id>-vm-restoring-<id>    a root disk that a restore is writing
    blixard-<id>-volume-<uuid>        a volume
    blixard-<id>-volume-<uuid>.draft  a volume that a restore is writing
    blixard-<id>-vm-old-<x>           the root disk of an old disk
    blixard-<id>-volume-old-<x>-<n>   the volume <n> of an old disk
    blixard-<id>-base-<sha256>        a base image, of which root disks are clones
    blixard-<id>-base-<sha256>.<x>    a base image that is being uploaded or removed
    <disk>.replaced-<x>               a disk that was replaced, and has snapshots or clients
    <disk>.trash-<x>                  a disk in the trash

``<id>`` is the random ID of the Blixard pool. Two clusters that share a Ceph pool therefore never
use the same name, and a name of any other form is never taken for a disk.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple

ROOT_DISK, VOLUME, BASE = "vm", "volume", "base"
_PATH = re.compile(
    r"rbd:([^/@]+(?:/[^/@]+)?)/blixard-([0-9a-f]{16})-(vm|volume|base)-([A-Za-z0-9.-]+)"
)


class RbdName(NamedTuple):
    """The name of an image. `key` identifies the image among those of its `kind`."""

    ceph_pool: str
    pool_id: str
    kind: str
    key: str

    @property
    def image(self) -> str:
        """The name inside the Ceph pool."""
        return f"blixard-{self.pool_id}-{self.kind}-{self.key}"

    @property
    def spec(self) -> str:
        """``CEPH_POOL/IMAGE``, the form that the program `rbd` and libvirt take."""
        return f"{self.ceph_pool}/{self.image}"

    @property
    def path(self) -> str:
        """The disk's path."""
        return f"rbd:{self.spec}"


def parse(path: Path | str) -> RbdName | None:
    """Return the image that a disk's path names; None unless it is an image of Blixard."""
    match = _PATH.fullmatch(str(path))
    return None if match is None else RbdName(*match.groups())


def is_rbd(path: Path | str) -> bool:
    """Return whether a disk is an RBD image, and not a file."""
    return _PATH.fullmatch(str(path)) is not None
