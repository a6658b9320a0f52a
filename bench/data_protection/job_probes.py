"""Measures the time, the memory and the serial work of one job of a daemon."""

from __future__ import annotations

import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from bench.common.processes import (
    own_cpu_seconds,
    peak_rss_mib,
    reset_peak_rss,
    total_cpu_seconds,
    total_peak_rss_mib,
    tree,
)
from bench.common.tools import conda_program
from bench.report import CannotMeasure

Job = Callable[[], object]
Figures = dict[str, float]

IO_PROCESS = b"blixard.backups.store_io"
_POLL_SECONDS = 0.05
_SAMPLES_PER_SECOND = 200


def children(daemon: int, program: bytes) -> Iterator[int]:
    """Yield the daemon's descendants whose command line contains `program`."""
    for pid in tree(daemon)[1:]:
        with suppress(OSError):  # the process has ended
            if program in Path(f"/proc/{pid}/cmdline").read_bytes():
                yield pid


def measure_time(job: Job) -> Figures:
    """Return the elapsed time, and the CPU time of all processes."""
    cpu_before, begun = total_cpu_seconds(), time.perf_counter()
    job()
    return {"seconds": time.perf_counter() - begun, "cpu_seconds": total_cpu_seconds() - cpu_before}


def measure_memory(daemon: int, job: Job) -> Figures:
    """Return the sum of the peak RSS of the daemon's children, plus the daemon's growth."""
    for pid in tree(daemon):
        reset_peak_rss(pid)
    before, peaks = peak_rss_mib(daemon), list[float]()
    poll_during(job, lambda: peaks.append(total_peak_rss_mib(daemon)))
    return {"memory_mib": max(peaks) - before}


def measure_serial_share(daemon: int, job: Job) -> Figures:
    """Return the shares of the CPU time that more threads would not divide.

    The parts are the whole daemon, the main threads of QEMU's tools, and the time for which a
    thread of the IO process has the GIL. The last part is elapsed time, and needs an idle machine.
    """
    main_threads: dict[int, float] = {}

    def read_main_threads() -> None:
        for pid in children(daemon, b"qemu-"):
            main_threads[pid] = int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9

    (io_process,) = children(daemon, IO_PROCESS)
    options = ("--gil", "--idle", "--nonblocking", f"--rate={_SAMPLES_PER_SECOND}", "--format=raw")
    command = [
        conda_program("py-spy"),
        "record",
        *options,
        "--output=/dev/null",
        f"--pid={io_process}",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as profiler:
        assert profiler.stdout is not None
        try:
            profiler.stdout.readline()  # announces the start of the sampling
            total, own = total_cpu_seconds(daemon), own_cpu_seconds(daemon)
            poll_during(job, read_main_threads)
            total, own = total_cpu_seconds(daemon) - total, own_cpu_seconds(daemon) - own
        finally:
            profiler.send_signal(signal.SIGINT)
        counts = re.search(r"Samples: (\d+) Errors: (\d+)", profiler.stdout.read())
    if counts is None:
        raise CannotMeasure("py-spy cannot profile the IO process")
    # A sample fails if the stack changes meanwhile, which means that a thread has the GIL.
    gil = sum(map(int, counts.groups())) / _SAMPLES_PER_SECOND
    parts = {"daemon": own, "qemu": sum(main_threads.values()), "gil": gil}
    parts["serial"] = sum(parts.values())
    return {f"{name}_share": seconds / total for name, seconds in parts.items()}


def poll_during(job: Job, poll: Callable[[], None]) -> None:
    """Run a job, and call `poll` at short intervals and at its end."""
    is_done = threading.Event()

    def keep_polling() -> None:
        is_last = False
        while not is_last:
            is_last = is_done.wait(_POLL_SECONDS)
            with suppress(OSError, ValueError):  # a process has ended
                poll()

    with ThreadPoolExecutor(1) as thread:
        polling = thread.submit(keep_polling)
        try:
            job()
        finally:
            is_done.set()
        polling.result()
