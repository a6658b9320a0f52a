"""The blixard command as a process; ``python -m blixard.cli`` is the same."""

from __future__ import annotations

import gc
import sys

OBJECTS_OF_A_START = 200_000
"""A search for garbage after so many new objects: during imports it finds none, in a fifth of the
time that a command takes."""


def start() -> int:
    """Run the command line and return the exit code."""
    gc.set_threshold(OBJECTS_OF_A_START)
    from blixard.cli.main import main  # noqa: PLC0415 - the threshold is for this import

    try:
        return main()
    finally:
        gc.freeze()  # the interpreter would search once more at its end


if __name__ == "__main__":
    sys.exit(start())
