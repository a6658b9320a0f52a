"""Types for storage pools: directories, or pools of a Ceph cluster, that hold disks.

The empty pool name means the node's data directory. Callers may also write it as ``default``.
"""

from __future__ import annotations

import zlib
from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.pool_drivers import CAPABILITIES, DriverCapabilities, PoolDriver
from blixard.model.replicated.secret import Sealed

DEFAULT_POOL = "default"
ANY_TENANT = "*"
CEPH_OPTIONS = ("ceph_data_pool", "ceph_namespace", "ceph_secure")
LEGACY_HUNG_TEXT = "does not respond"
"""Marks a hung mount in a `PoolReport` without `is_hung`. Older nodes depend on this wording."""


def stored_pool_name(name: str) -> str:
    """Return a pool's name as records store it."""
    return "" if name == DEFAULT_POOL else name


def describe_pool(name: str) -> str:
    """Return how a message refers to a pool."""
    return f"pool {name}" if name else "the data directory"


class PoolSpec(Value, frozen=True):
    """The definition of a storage pool.

    :param path: the directory, which is the same on every node; '' for an RBD pool.
    :param shared: whether all nodes see the same disks. An RBD pool is always shared.
    :param nodes: the nodes that have the pool; empty for all nodes.
    :param tenant: the only tenant that may use the pool; '' for all tenants.
    :param plain_directory: whether `path` may be a directory that is not a mount point.
    :param quotas_mib: the total disk size that each tenant may have in the pool. The key ``*``
        applies to tenants without their own entry.
    :param driver: UNSET for a directory pool, which has none of the following fields.
    :param ceph_monitors: the addresses of Ceph's monitors, each with an optional port.
    :param ceph_pool: the name of the pool in Ceph.
    :param ceph_user: the Ceph user, without the prefix ``client.``.
    :param ceph_data_pool: the Ceph pool for the data of new images, such as an erasure-coded pool.
    :param ceph_namespace: the RBD namespace of the images.
    :param ceph_secure: whether clients insist on Ceph's secure mode, which encrypts all traffic.
    """

    name: str = ""
    path: str = ""
    shared: bool = False
    nodes: tuple[str, ...] = ()
    tenant: str = ""
    plain_directory: bool = False
    quotas_mib: dict[str, int] = {}
    driver: PoolDriver | UnsetType = UNSET
    ceph_monitors: tuple[str, ...] | UnsetType = UNSET
    ceph_pool: str | UnsetType = UNSET
    ceph_user: str | UnsetType = UNSET
    ceph_data_pool: str | UnsetType = UNSET
    ceph_namespace: str | UnsetType = UNSET
    ceph_secure: bool | UnsetType = UNSET

    @property
    def is_rbd(self) -> bool:
        """Whether the disks are RBD images in Ceph."""
        return self.driver is PoolDriver.RBD

    @property
    def capabilities(self) -> DriverCapabilities:
        """What the pool's driver supports."""
        return CAPABILITIES[self.driver or PoolDriver.DIRECTORY]

    def includes(self, node: str) -> bool:
        """Return whether the node is meant to have the pool."""
        return not self.nodes or node in self.nodes

    def admits(self, tenant: str) -> bool:
        """Return whether the tenant may have disks in the pool."""
        return self.tenant in {"", tenant}


class PoolFencing(StrEnum):
    """Whether a node's mount of a pool is safe for automatic failover. NONE is for local pools."""

    NONE = "none"
    UNVERIFIED = "unverified"
    SAFE = "safe"
    UNSAFE = "unsafe"


class PoolMount(Value, frozen=True):
    """The mount that holds a pool on one node.

    :param file_system: the type, as the kernel names it.
    :param options: the file system's options, without addresses, paths and credentials.
    :param recovers_lost_locks: whether the NFS client's parameter ``recover_lost_locks`` is on.
    """

    file_system: str = ""
    options: tuple[str, ...] = ()
    recovers_lost_locks: bool = False

    @property
    def is_nfs(self) -> bool:
        """Whether the file system is any version of NFS."""
        return self.file_system in {"nfs", "nfs4"}

    @property
    def is_nfs4(self) -> bool:
        """Whether the file system is NFS 4.0 or later."""
        return self.is_nfs and any(option.startswith("vers=4") for option in self.options)

    @property
    def is_cephfs(self) -> bool:
        """Whether the file system is CephFS, with the kernel's client or with ceph-fuse."""
        return self.file_system in {"ceph", "fuse.ceph-fuse"}

    @property
    def fingerprint(self) -> int:
        """A checksum of all fields, which ties the result of a lock test to this mount."""
        fields = (self.file_system, *self.options, str(self.recovers_lost_locks))
        return zlib.crc32(",".join(fields).encode())


class LockAnswer(Value, frozen=True):
    """Whether a node saw another node's lock. `mount` is the observer's mount fingerprint."""

    challenge: int
    mount: int
    is_visible: bool = False


class FencingReport(Value, frozen=True):
    """A node's mount, and its part in the lock tests of `blixard.reconcile.pools.lock_tester`.

    :param challenge: the offset of the byte that this node has locked for a test, or 0.
    :param answers: whether this node saw the latest lock of each other node.
    :param results: whether each other node saw this node's lock in the latest completed test.
    """

    mount: PoolMount
    challenge: int = 0
    answers: dict[str, LockAnswer] = {}
    results: dict[str, LockAnswer] = {}


class PoolReport(Value, frozen=True):
    """What a node has found in a pool.

    `token` names a marker file that the node has created in the pool; '' until the node has done
    so. Other nodes look for this token file to verify that they see the same file system. `problem`
    says why the node cannot use the pool now. `fencing` is set from level 19 on, and
    keeps its last value while there is a problem. From level 21 on, `is_hung` says whether
    the problem of a directory pool is a mount that blocks. From level 23 on, `is_empty` is
    True if the pool's path is mounted and lacks the node's token file. From level 24 on,
    `found_disks` then has the UUIDs of the recorded disks that are on that storage nevertheless.

    In an RBD pool, `token` identifies the Ceph cluster and its pool, and `warning` says why a pool
    that the node can use may stall its guests. `may_blocklist` says whether the node can fence
    other clients, and keeps its last value while there is a problem.
    """

    token: str = ""
    problem: str = ""
    size_mib: int = 0
    free_mib: int = 0
    fencing: FencingReport | UnsetType = UNSET
    warning: str | UnsetType = UNSET
    may_blocklist: bool | UnsetType = UNSET
    is_hung: bool | UnsetType = UNSET
    is_empty: bool | UnsetType = UNSET
    found_disks: tuple[str, ...] | UnsetType = UNSET


class PoolRecord(Value, frozen=True):
    """A storage pool in the replicated state. The random `id` is part of its directory's name.

    `verified` lists the nodes that may use the pool. In a shared pool, each node after the first is
    added once an already verified node has found the new node's token file (see `PoolReport`). This
    proves that both nodes see the same file system. `ceph_key` is the key of an RBD pool's user.
    """

    spec: PoolSpec
    id: str
    revision: int = 1
    reports: dict[str, PoolReport] = {}
    verified: tuple[str, ...] = ()
    ceph_key: Sealed | UnsetType = UNSET

    @property
    def ceph_identity(self) -> str:
        """The token that all verified nodes of an RBD pool have; '' before the first report."""
        return self.reports[self.verified[0]].token if self.verified else ""


class PoolNode(Value, frozen=True):
    """A pool's state on one node. `problem` is empty if the node can use the pool.

    `fencing_reason` has the cause and the remedy if `fencing` is UNSAFE or UNVERIFIED. `advice` is
    a recommendation for the mount that does not affect its safety. `warning` says why guests may
    stall although the node can use the pool. `empty` means that the path is mounted and lacks the
    pool's files, so that AcceptEmptyPool applies.
    """

    node: str = ""
    problem: str = ""
    size_mib: int = 0
    free_mib: int = 0
    file_system: str = ""
    mount_options: tuple[str, ...] = ()
    fencing: PoolFencing = PoolFencing.NONE
    fencing_reason: str = ""
    advice: str = ""
    warning: str = ""
    empty: bool = False


class Pool(Value, frozen=True):
    """The public view of a storage pool. `disks` and `used_mib` count the caller's disks.

    `used_mib` is the total virtual size of each tenant's disks, which the quotas limit.
    """

    spec: PoolSpec = PoolSpec()
    nodes: tuple[PoolNode, ...] = ()
    disks: int = 0
    used_mib: dict[str, int] = {}
    revision: int = 0


class DiskLocation(Value, frozen=True):
    """The pool that holds a root disk or a volume, and the state of the disk's latest move.

    :param target: the pool to which the disk is being copied; None if no move is in progress.
    :param obsolete: the pool with a copy that the disk's node has yet to delete, or None.
    :param turn: a counter that increases with each step of a move. A command that carries an older
        value is stale, and is refused.
    :param error: why the latest move failed.
    """

    pool: str = ""
    is_shared: bool = False
    target: str | None = None
    obsolete: str | None = None
    turn: int = 0
    error: str = ""


IN_DATA_DIRECTORY = DiskLocation()
