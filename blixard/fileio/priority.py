"""Lowers the priority of a child process that does bulk work for the daemon."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

BULK_NICENESS = 5
"""Gives bulk work about a third of the daemon's CPU weight, and a lower IO priority."""


def lower_priority() -> None:
    """Yield CPU time and disk time to the daemon. Call this before any thread or confinement.

    The process also gives up the protection from the OOM killer that it inherited from the daemon.
    """
    os.nice(BULK_NICENESS)
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("0")
