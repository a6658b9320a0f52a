"""Terminates the process when it can no longer guarantee durability or consistency."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from typing import NoReturn

# BSD sysexits.h: EX_IOERR. The service manager restarts the process, which recovers from disk.
EXIT_STATUS = 74

OnFatal = Callable[[str], None]


def exit_process(reason: str) -> NoReturn:
    """Print the reason to stderr and exit immediately.

    No cleanup handlers run, because a handler could acknowledge a write that is not durable.
    """
    sys.stderr.write(f"blixard: fatal: {reason}\n")
    sys.stderr.flush()
    os._exit(EXIT_STATUS)
