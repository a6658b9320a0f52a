"""Provides the entry point of the ``blixard`` command and of ``python -m blixard.cli``."""

from __future__ import annotations

import gc
import sys

GC_THRESHOLD = 200_000
"""The garbage collection threshold.

With Python's default threshold, garbage collection runs during imports. Those runs free nothing,
and take a fifth of a command's run time.
"""


def start() -> int:
    """Run the command line and return the exit code."""
    gc.set_threshold(GC_THRESHOLD)
    from blixard.cli.main import main  # noqa: PLC0415 - import after setting the threshold

    try:
        return main()
    finally:
        gc.freeze()  # skip the collection at interpreter exit


if __name__ == "__main__":
    sys.exit(start())
