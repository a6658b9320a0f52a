"""Defines the commands that change storage pools and move disks between them."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.pool import PoolReport, PoolSpec
from blixard.model.replicated.secret import Sealed


class PutPool(Value, frozen=True, tag="put_pool"):
    """Creates a pool with `id`, or changes a pool that is at `expect_revision`.

    `ceph_key` is UNSET unless the command sets or replaces the key of an RBD pool.
    """

    spec: PoolSpec
    id: str
    expect_revision: int = 0
    ceph_key: Sealed | UnsetType = UNSET


class DropPool(Value, frozen=True, tag="drop_pool"):
    """Deletes a pool's record. Rejected while the pool holds a disk."""

    name: str


class ReportPool(Value, frozen=True, tag="report_pool"):
    """Reports a pool's state on the proposing node.

    Each node creates a marker file, called its token, in the pool. `seen_tokens` are the tokens of
    other nodes that this node has found there, which prove that the file system is shared.
    """

    name: str
    id: str
    report: PoolReport
    seen_tokens: tuple[str, ...] = ()


class AcceptEmptyPool(Value, frozen=True, tag="accept_empty_pool"):
    """Gives up the former storage of a local pool on `node`, or of a shared pool on all nodes."""

    name: str
    id: str
    node: str = ""


class DiskRef(Value, frozen=True):
    """Identifies a volume by its name and UUID, or a VM's root disk by the VM's UUID alone."""

    uuid: str
    volume: str = ""


class BeginDiskMove(Value, frozen=True, tag="begin_disk_move"):
    """Begins to move a disk to `target`. Proposed by the disk's node.

    `turn` must equal the counter `DiskLocation.turn`, or the command is stale. `vm` is the UUID of
    the VM that has the disk, or ''.
    """

    disk: DiskRef
    turn: int
    target: str
    vm: str = ""


class EndDiskMove(Value, frozen=True, tag="end_disk_move"):
    """Ends a move.

    A move copies the disk to the target pool. If `moved` is true, that copy replaces the original.
    Otherwise the copy is obsolete.
    """

    disk: DiskRef
    turn: int
    moved: bool
    error: str = ""


class ForgetObsoleteDisk(Value, frozen=True, tag="forget_obsolete_disk"):
    """Reports that the disk's node has deleted the obsolete copy that a move left."""

    disk: DiskRef
    turn: int
