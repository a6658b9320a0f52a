"""Reads the files of a daemon that is running."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path


def file_contents(root: Path) -> dict[Path, bytes]:
    """Return all files below `root`, except temporary files that the daemon renames meanwhile."""
    contents = {}
    for path in filter(Path.is_file, root.rglob("*")):
        with suppress(FileNotFoundError):
            contents[path] = path.read_bytes()
    return contents
