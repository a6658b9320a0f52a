"""Puts a disk without a record into a shared directory pool of the fake backend."""

from __future__ import annotations

import shutil
from pathlib import Path

ORPHAN_UUID = "6f1d0c1e-8a52-4c57-9d0b-3f6a1c2b7e90"


def add_orphaned_volume(pool_path: Path, source: Path) -> None:
    """Copy a volume's file into each shared pool in `pool_path`."""
    for root in pool_path.glob("blixard-shared-*"):
        (root / "volumes").mkdir(exist_ok=True)
        shutil.copy(source, root / "volumes" / f"{ORPHAN_UUID}.qcow2")
