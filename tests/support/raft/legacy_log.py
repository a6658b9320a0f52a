"""Writes files in the format of the single-node engine of 0.2.0."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from pathlib import Path

from blixard.consensus.storage.log import Log
from blixard.consensus.storage.snapshot import HEAD, MAGIC, VERSION, Snapshot


def write_log(root: Path, payloads: Sequence[bytes]) -> None:
    """Add entries to the log in an engine's directory."""
    log = Log.open(root / "log")
    log.append(payloads)
    log.close()


def write_snapshot(root: Path, snapshot: Snapshot) -> Path:
    """Add a snapshot to an engine's directory."""
    path = root / "snapshots" / f"{snapshot.index:020d}.snapshot"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(encode_snapshot(snapshot))
    return path


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Return the bytes of a snapshot file."""
    head = HEAD.pack(MAGIC, VERSION, snapshot.index, len(snapshot.data))
    return head + hashlib.sha256(head + snapshot.data).digest() + snapshot.data
