"""Reads the snapshots of the earlier single-node engine during the upgrade to Raft.

Format: magic 8s | version u16 | reserved 6s | index u64 | length u64 | SHA-256 of the preceding 32
bytes and the data | data. That engine kept two snapshots and the log since the older snapshot, so
corruption of the newest snapshot causes a longer replay but no data loss.
"""

from __future__ import annotations

import hashlib
import struct
from dataclasses import dataclass
from pathlib import Path

import structlog

from blixard.consensus.storage.durable import sync_directory_entries

MAGIC = b"BLXDSNP\n"
VERSION = 1
HEAD = struct.Struct("<8sH6xQQ")

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The encoded state after applying every entry up to ``index``."""

    index: int
    data: bytes


def newest_snapshot(directory: Path) -> Snapshot | None:
    """Return the newest valid snapshot, or None if there is none.

    A corrupt snapshot is renamed and the previous snapshot is used. The caller must check that the
    log reaches back to that snapshot. Raises OSError, or `StorageError` if a sync fails.
    """
    for path in sorted(directory.glob("*.snapshot"), reverse=True):
        snapshot = decode_snapshot(path.read_bytes())
        if isinstance(snapshot, Snapshot):
            return snapshot
        _log.error("snapshot_damaged", file=str(path), reason=snapshot)
        path.replace(path.with_name(path.name + ".damaged"))
        sync_directory_entries(directory)
    return None


def decode_snapshot(content: bytes) -> Snapshot | str:
    """Return the snapshot in a file's content, or a description of the problem."""
    start = HEAD.size + hashlib.sha256().digest_size
    if len(content) < start:
        return f"it is truncated after {len(content)} bytes"
    magic, version, index, length = HEAD.unpack_from(content)
    if magic != MAGIC:
        return "it does not start with a snapshot header"
    if version != VERSION:
        return f"unknown format version {version} (expected {VERSION})"
    data = content[start:]
    if len(data) != length:
        return f"it contains {len(data)} of {length} bytes"
    digest = hashlib.sha256(content[: HEAD.size])
    digest.update(data)
    if digest.digest() != content[HEAD.size : start]:
        return "its checksum does not match"
    return Snapshot(index=index, data=data)
