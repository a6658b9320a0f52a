"""Lists this process's open file descriptors."""

from __future__ import annotations

import contextlib
import os


def open_files() -> list[str]:
    """Return the target of each open descriptor.

    A descriptor that closes between being listed and being read is skipped. That happens to the
    listing's own descriptor, and to descriptors of other threads.
    """
    found: list[str] = []
    for number in os.listdir("/proc/self/fd"):
        with contextlib.suppress(FileNotFoundError):
            found.append(os.readlink(f"/proc/self/fd/{number}"))
    return found
