"""The entries of the list of all data that no VM uses."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value

HAS_DRIVE_OF = "has the drive of"
"""Marks the problem of a pool whose path has the files of another member."""
HAS_FORMER_DISKS = "has its former storage again, with"
"""Marks the problem of a pool whose path has the disks from before an acceptance."""


def former_disks(problem: str) -> str:
    """Return the disks that a pool's problem names after `HAS_FORMER_DISKS`, or ''."""
    return problem.partition(f"{HAS_FORMER_DISKS} ")[2].partition(". ")[0]


class UnusedKind(StrEnum):
    """Why data is unused."""

    ORPHAN = "orphan"  # in a data directory or a pool, without a record
    DELETED_VM = "deleted_vm"
    OLD_DISK = "old_disk"
    TRASH = "trash"
    OTHER_CLUSTER = "other_cluster"  # under a pool's path, in the directory of another pool
    OTHER_NODE = "other_node"  # on the pool drive of another member


class UnusedData(Value, frozen=True):
    """Data that `node` has found. Each node of a shared pool lists an orphan under the same `id`.

    :param name: the name of the VM or volume, if it is known.
    :param pool: '' for the data directory, and for data in several places.
    :param paths: the files, directories or RBD images.
    :param restore_command: the CLI command that takes the data back; '' if there is none.
    :param delete_command: the CLI command that frees the space; '' if there is none.
    :param note: what to know before running a command, or why a command is missing.
    :param is_adoptable: AdoptUnusedData accepts the entry.
    :param is_importable: an import of the pool adopts the entry. A VM brings its volumes along.
    :param expires_at_ms: when the node deletes the data by itself, or 0.
    :param is_protected: the data's description has a deletion protection.
    """

    id: str = ""
    kind: UnusedKind = UnusedKind.ORPHAN
    name: str = ""
    uuid: str = ""
    node: str = ""
    pool: str = ""
    paths: tuple[str, ...] = ()
    size_bytes: int = 0
    origin: str = ""
    restore_command: str = ""
    delete_command: str = ""
    note: str = ""
    is_adoptable: bool = False
    is_importable: bool = False
    expires_at_ms: int = 0
    is_protected: bool = False
