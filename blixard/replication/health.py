"""Stores the known integrity of a replica in a file beside the replica's index file.

Every function blocks.

A scrub reads a whole replica and compares each block with its checksum.
"""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.hypervisor.host.files import write_private
from blixard.model.base import Value
from blixard.replication.index import HEALTH_FILE


class FileStamp(NamedTuple):
    """The length and modification time of a file."""

    size: int
    mtime_ns: int


class ReplicaHealth(Value, frozen=True):
    """What is known about a replica's integrity. The defaults mean that it was never verified.

    :param stamps: the stamp of each disk file after Blixard last wrote or checked it, by file name.
    :param covered: the disk files that have a checksum for each of their blocks.
    :param verified_at: when the last scrub ended, in Unix seconds; 0 requests a scrub now.
    :param position: the disk file and the offset at which a scrub in progress continues.
    :param damage: the name of a damaged file and what is wrong with it.
    :param previously_verified_at: when the last scrub ended, if a scrub was requested since then
        without any suspicion of damage.
    """

    stamps: dict[str, FileStamp] = {}
    covered: frozenset[str] = frozenset()
    verified_at: float = 0.0
    position: tuple[str, int] | None = None
    damage: tuple[str, str] | None = None
    previously_verified_at: float | UnsetType = UNSET


def with_routine_scrub(health: ReplicaHealth) -> ReplicaHealth:
    """Return a record that requests a scrub, but does not make the replica suspect."""
    previous = health.verified_at or health.previously_verified_at
    return replace(health, verified_at=0.0, previously_verified_at=previous)


def file_stamp(path: Path) -> FileStamp:
    """Return the current stamp of a file."""
    stat = path.stat()
    return FileStamp(stat.st_size, stat.st_mtime_ns)


def read(directory: Path) -> ReplicaHealth:
    """Read the health record. Losing the record only causes a scrub, and loses no guest data."""
    try:
        return msgspec.msgpack.decode((directory / HEALTH_FILE).read_bytes(), type=ReplicaHealth)
    except (FileNotFoundError, msgspec.DecodeError, UnicodeError):
        return ReplicaHealth()


def write(directory: Path, health: ReplicaHealth) -> None:
    """Replace the record durably."""
    write_private(directory / HEALTH_FILE, msgspec.msgpack.encode(health))
