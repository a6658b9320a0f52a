"""Delays the flushes of running processes with strace, which works for Python and for Go alike."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from bench.report import CannotMeasure

_CALLS = "fsync,fdatasync"


@asynccontextmanager
async def slow_flushes(pids: Sequence[int], seconds: float) -> AsyncIterator[None]:
    """Add `seconds` to each flush of the processes.

    :raises CannotMeasure: if strace is missing or may not attach.
    """
    command = [
        *("strace", "-f", "-qq", "-o", "/dev/null", "-e", f"trace={_CALLS}"),
        *("-e", f"inject={_CALLS}:delay_enter={round(seconds * 1e6)}"),
        *(f"--attach={pid}" for pid in pids),
    ]
    try:
        tracer = await asyncio.create_subprocess_exec(*command, stderr=subprocess.DEVNULL)
    except FileNotFoundError:
        raise CannotMeasure("there is no strace: install it") from None
    try:
        while not all(map(_is_traced, pids)):
            if tracer.returncode is not None:
                raise CannotMeasure("strace may not attach to the members: run as root")
            await asyncio.sleep(0.05)
        yield
    finally:
        if tracer.returncode is None:
            tracer.terminate()
        await tracer.wait()


def _is_traced(pid: int) -> bool:
    try:
        threads = [path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/status")]
    except OSError:  # a thread has ended
        return False
    return not any("TracerPid:\t0\n" in status for status in threads)
