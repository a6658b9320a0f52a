"""Reads and writes the identity file, which is checked before the log or snapshots are opened."""

from __future__ import annotations

from pathlib import Path

import msgspec

from blixard.consensus.storage.durable import translate_write_errors
from blixard.consensus.storage.raft.checksummed import read_checksummed, write_checksummed
from blixard.consensus.storage.raft.layout import IDENTITY
from blixard.consensus.storage.segment import RECOVERY_ADVICE
from blixard.model.errors import BlixardError, Code

VERSION = 1


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """Identifies one node of one cluster.

    ``incarnation`` increases when a cluster is recovered after losing quorum. Nodes of an earlier
    incarnation are rejected from then on. ``agent`` is true for a node that copies the log from a
    Raft member without being a member itself.
    """

    cluster_id: str
    node_id: int
    incarnation: int
    agent: bool = False


class _IdentityFile(msgspec.Struct, frozen=True, kw_only=True):
    version: int
    identity: Identity
    log_id: str
    """A random ID that is also stored in the log, to detect a log from another data directory."""


def write_identity(directory: Path, identity: Identity, log_id: int) -> None:
    """Write the identity file, which marks the directory as initialized. Raises OSError."""
    file = _IdentityFile(version=VERSION, identity=identity, log_id=f"{log_id:016x}")
    write_checksummed(directory / IDENTITY, file)


def read_identity(directory: Path) -> tuple[Identity, int] | None:
    """Return the identity and the log ID, or None if there is no identity file.

    Raises INTERNAL if the file is corrupt.
    """
    stored = read_checksummed(directory / IDENTITY, _IdentityFile)
    if stored is None:
        return None
    if isinstance(stored, _IdentityFile) and stored.version != VERSION:
        stored = f"unknown format version {stored.version} (this program writes {VERSION})"
    if isinstance(stored, str):
        raise BlixardError(
            Code.INTERNAL,
            f"the identity file of this member is damaged: {directory / IDENTITY}, offset 0: "
            f"{stored}. {RECOVERY_ADVICE}",
        )
    return stored.identity, int(stored.log_id, 16)


def change_role(directory: Path, *, agent: bool) -> None:
    """Convert a Raft member to an agent or the reverse. Both roles use the same files.

    The directory must not be open. Raises INTERNAL if the identity file is corrupt and UNAVAILABLE
    if the disk is full.
    """
    stored = read_identity(directory)
    assert stored is not None, "changing the role requires an identity file"
    identity, log_id = stored
    with translate_write_errors(directory):
        write_identity(directory, msgspec.structs.replace(identity, agent=agent), log_id)


def check_identity(directory: Path, stored: Identity, expected: Identity) -> None:
    """Raise FAILED_PRECONDITION if the directory belongs to another member."""
    for field in Identity.__struct_fields__:
        actual, wanted = getattr(stored, field), getattr(expected, field)
        if actual != wanted:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{directory} belongs to {field} {actual}, but this node has {field} {wanted}: "
                "give the node its own data directory, or move this directory away and join again",
                field=field,
            )
