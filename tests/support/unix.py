"""Helpers to switch the effective user, and to create short directories for Unix sockets."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

NOBODY = 65534


@contextmanager
def as_user(uid: int, gid: int) -> Iterator[None]:
    """Run as another effective user, which the kernel uses for socket access. Needs root."""
    groups = os.getgroups()
    os.setgroups([])
    os.setegid(gid)
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
        os.setgroups(groups)


@contextmanager
def short_directory() -> Iterator[Path]:
    """Yield a directory short enough for socket paths. pytest's tmp_path is too long."""
    path = Path(tempfile.mkdtemp(prefix="blx-"))
    try:
        yield path
    finally:
        shutil.rmtree(path)
