"""Runs Python programs with an adjustable clock offset."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

STARTUP_CODE = """\
import pathlib, time
_true, _off = time.time_ns, pathlib.Path({path!r})
def _aside():
    return _true() + int(_off.read_text() or "0") * 10**9 if _off.exists() else _true()
time.time_ns = _aside
time.time = lambda: _aside() / 1e9
"""
"""Startup code that applies the offset."""


def set_offset(offset: Path, seconds: int) -> None:
    """Set the offset, in seconds, for all programs that read the file `offset`."""
    part = offset.with_suffix(".part")
    part.write_text(str(seconds))
    part.replace(offset)


@contextmanager
def offset_clock(root: Path) -> Iterator[Callable[[int], None]]:
    """Apply an offset to programs started with this process's `sys.path`, and yield its setter.

    :param root: a working directory.
    """
    offset = root / "clock" / "offset"
    offset.parent.mkdir()
    (offset.parent / "sitecustomize.py").write_text(STARTUP_CODE.format(path=str(offset)))
    sys.path.insert(0, str(offset.parent))
    try:
        yield lambda seconds: set_offset(offset, seconds)
    finally:
        sys.path.remove(str(offset.parent))
