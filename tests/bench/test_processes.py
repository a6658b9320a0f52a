"""Tests the memory and CPU measurements of a process tree."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import pytest

from bench.common.processes import (
    peak_rss_mib,
    reset_peak_rss,
    thread_seconds,
    total_peak_rss_mib,
    tree,
    usage,
)

MIB = 2**20
# A parent with a child; each reports that it has started, and runs until its input ends.
PROGRAM = f"""
import subprocess, sys
held = bytearray(32 * {MIB})
for _ in range(10**6): pass
if sys.argv[1] == "parent":
    child = subprocess.Popen([sys.executable, "-c", sys.argv[2], "child"], stdout=subprocess.PIPE)
    child.stdout.readline()
print("up", flush=True)
sys.stdin.read()
"""


@pytest.fixture
def parent() -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-c", PROGRAM, "parent", PROGRAM]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"up\n"
        yield process
        process.kill()


def test_child_processes_are_included(parent: subprocess.Popen[bytes]) -> None:
    pids = tree(parent.pid)
    assert pids[0] == parent.pid
    assert len(pids) == 2
    child = usage(pids[1])
    both = usage(parent.pid)
    assert (child.processes, both.processes) == (1, 2)
    assert child.rss_mib > 32
    assert both.rss_mib > child.rss_mib + 32
    assert 64 < both.pss_mib <= both.rss_mib
    assert both.cpu_seconds > 0
    assert total_peak_rss_mib(parent.pid) > peak_rss_mib(parent.pid) + 32


def test_a_child_before_exec_adds_no_peak_memory() -> None:
    program = f"import os; held = b'x' * 64 * {MIB}; os.fork() and print('up'); os.read(0, 1)"
    with subprocess.Popen(
        [sys.executable, "-uc", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"up\n"
        assert peak_rss_mib(tree(process.pid)[1]) > 64
        assert 64 < total_peak_rss_mib(process.pid) < 128


def test_an_exited_process_raises_an_error() -> None:
    with subprocess.Popen([sys.executable, "-c", "pass"]) as process:
        process.wait()
    with pytest.raises(OSError, match=str(process.pid)):
        usage(process.pid)


def test_peak_memory_is_kept_until_reset() -> None:
    program = f"held = bytearray(64 * {MIB}); del held; print('up', flush=True); input()"
    with subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"up\n"
        peak = peak_rss_mib(process.pid)
        assert peak > 64
        reset_peak_rss(process.pid)
        assert peak_rss_mib(process.pid) < peak - 48
        process.kill()


def test_precise_cpu_time_covers_one_process(parent: subprocess.Popen[bytes]) -> None:
    each = [thread_seconds(pid) for pid in tree(parent.pid)]
    assert min(each) > 0
    assert sum(each) == pytest.approx(usage(parent.pid).cpu_seconds, abs=0.05)  # four ticks
