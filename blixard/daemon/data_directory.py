"""The entries of the data directory that both a join and a recovery use."""

from __future__ import annotations

from pathlib import Path

COMMITTED_JOIN = "entering"
"""The directory with the files of a committed join, until they are in place."""
REQUEST_FILE = "state-restored"
"""Tells the daemon that etcd was restored: see `blixard.daemon.pause_request`."""


def pki_directory(data_dir: Path) -> Path:
    """Return the directory with the node's keys, even during an interrupted join. Blocking."""
    committed = data_dir / COMMITTED_JOIN / "pki"
    return committed if committed.exists() else data_dir / "pki"
