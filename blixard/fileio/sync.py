"""Makes changes to directories durable."""

from __future__ import annotations

import os
from pathlib import Path

from blixard.fileio.descriptors import closing_fd


def sync_directory(directory: Path) -> None:
    """Make the creation, renaming and removal of files in ``directory`` durable."""
    with closing_fd(os.open(directory, os.O_RDONLY | os.O_DIRECTORY)) as fd:
        os.fsync(fd)
