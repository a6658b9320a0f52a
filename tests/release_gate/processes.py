"""The child processes of the release gate."""

from __future__ import annotations

import math
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from threading import Event
from typing import IO

PYTEST = (sys.executable, "-m", "pytest", "--long", "-p", "tests.support.runner.selection")
_TEARDOWN_SECONDS = 300


def interrupt_on_signals() -> None:
    """Treat SIGTERM and SIGHUP like Ctrl-C, which a background job would otherwise ignore."""
    for ending in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)


def run(
    command: Sequence[str],
    deadline: float = math.inf,
    *,
    log: IO[str] | None = None,
    stop: Event | None = None,
) -> int | None:
    """Return the command's exit status, or None after the deadline, Ctrl-C or `stop`."""
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
    ) as process:
        with suppress(KeyboardInterrupt):
            while (left := deadline - time.monotonic()) > 0 and not (stop and stop.is_set()):
                with suppress(subprocess.TimeoutExpired):
                    return process.wait(min(left, 1))
        # After SIGINT, the fixtures still remove their labs and guests.
        os.killpg(process.pid, signal.SIGINT)
        try:
            process.wait(_TEARDOWN_SECONDS)
        except (subprocess.TimeoutExpired, KeyboardInterrupt):
            os.killpg(process.pid, signal.SIGKILL)
    return None
