"""Traces the system calls of a running process with strace."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

WRITES_AND_SYNCS = "trace=write,pwrite64,writev,sendto,sendmsg,fdatasync,fsync"
OPTIONS = ("-f", "-y", "-s", "65536", "-e", WRITES_AND_SYNCS)
"""Follow threads, show paths and complete writes, as tests.support.storage.durability requires."""

_ATTACHED = re.compile(r"Process \d+ attached")


def require_strace(scratch: Path) -> str:
    """Return the path of strace. Skip the test if it is missing or ptrace is not permitted."""
    path = shutil.which("strace")
    if path is None:
        pytest.skip("strace is not installed")
    probe = subprocess.run(
        [path, "-f", "-o", str(scratch / "probe"), "true"],
        check=False,
        capture_output=True,
        text=True,
    )
    if probe.returncode != 0:
        pytest.skip(f"strace may not trace here: {probe.stderr.strip()}")
    return path


@contextmanager
def trace_process(strace: str, pid: int, output: Path) -> Iterator[None]:
    """Trace a process and its threads to a file.

    On leaving the block, wait for the process to exit.
    """
    command = [strace, *OPTIONS, "-o", str(output), "-p", str(pid)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        assert tracer.stderr is not None
        first = tracer.stderr.readline()
        assert _ATTACHED.search(first), first
        try:
            yield
            tracer.wait(60)
        finally:
            tracer.terminate()
            tracer.stderr.read()
