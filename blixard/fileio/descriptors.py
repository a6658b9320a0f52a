"""Closes file descriptors at the end of a `with` block."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def closing_fd(fd: int) -> Iterator[int]:
    """Yield ``fd`` and close it afterwards, as `contextlib.closing` does for an object."""
    try:
        yield fd
    finally:
        os.close(fd)
