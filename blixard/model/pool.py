"""Types for storage pools: directories, on a second disk or a shared mount, that hold disks.

The empty pool name means the node's data directory. Callers may also write it as ``default``.
"""

from __future__ import annotations

from blixard.model.base import Value

DEFAULT_POOL = "default"
ANY_TENANT = "*"


def stored_pool_name(name: str) -> str:
    """Return a pool's name as records store it."""
    return "" if name == DEFAULT_POOL else name


def describe_pool(name: str) -> str:
    """Return how a message refers to a pool."""
    return f"pool {name}" if name else "the data directory"


class PoolSpec(Value, frozen=True):
    """The definition of a storage pool.

    :param path: the directory, which is the same on every node.
    :param shared: whether all nodes see the same files there.
    :param nodes: the nodes that have the pool; empty for all nodes.
    :param tenant: the only tenant that may use the pool; '' for all tenants.
    :param plain_directory: whether `path` may be a directory that is not a mount point.
    :param quotas_mib: the total disk size that each tenant may have in the pool. The key ``*``
        applies to tenants without their own entry.
    """

    name: str = ""
    path: str = ""
    shared: bool = False
    nodes: tuple[str, ...] = ()
    tenant: str = ""
    plain_directory: bool = False
    quotas_mib: dict[str, int] = {}

    def includes(self, node: str) -> bool:
        """Return whether the node is meant to have the pool."""
        return not self.nodes or node in self.nodes

    def admits(self, tenant: str) -> bool:
        """Return whether the tenant may have disks in the pool."""
        return self.tenant in {"", tenant}


class PoolReport(Value, frozen=True):
    """What a node has found in a pool.

    `token` names a marker file that the node has created in the pool; '' until the node has done
    so. Other nodes look for this token file to verify that they see the same file system. `problem`
    says why the node cannot use the pool now.
    """

    token: str = ""
    problem: str = ""
    size_mib: int = 0
    free_mib: int = 0


class PoolRecord(Value, frozen=True):
    """A storage pool in the replicated state. The random `id` is part of its directory's name.

    `verified` lists the nodes that may use the pool. In a shared pool, each node after the first is
    added once an already verified node has found the new node's token file (see `PoolReport`). This
    proves that both nodes see the same file system.
    """

    spec: PoolSpec
    id: str
    revision: int = 1
    reports: dict[str, PoolReport] = {}
    verified: tuple[str, ...] = ()


class PoolNode(Value, frozen=True):
    """A pool's state on one node. `problem` is empty if the node can use the pool."""

    node: str = ""
    problem: str = ""
    size_mib: int = 0
    free_mib: int = 0


class Pool(Value, frozen=True):
    """The public view of a storage pool. `disks` and `used_mib` count the caller's disks.

    `used_mib` is the total virtual size of each tenant's disks, which the quotas limit.
    """

    spec: PoolSpec = PoolSpec()
    nodes: tuple[PoolNode, ...] = ()
    disks: int = 0
    used_mib: dict[str, int] = {}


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
