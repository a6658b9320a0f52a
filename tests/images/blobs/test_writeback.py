"""Starting writeback of a file."""

from __future__ import annotations

import os
from pathlib import Path

from blixard.images.blobs.writeback import start_writeback


def test_writeback_leaves_the_file_size_unchanged(tmp_path: Path) -> None:
    with (tmp_path / "file").open("wb") as file:
        file.write(os.urandom(1 << 20))
        file.flush()
        start_writeback(file.fileno())
    assert (tmp_path / "file").stat().st_size == 1 << 20
