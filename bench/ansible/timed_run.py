"""Runs a playbook, and measures each of its tasks and the processor time of the controller."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.report import CannotMeasure
from tests.support.programs.daemon import ROOT


@dataclass(frozen=True)
class TimedRun:
    """`task_seconds` sums the tasks of the same name. `cpu_seconds` includes child processes."""

    seconds: float
    cpu_seconds: float
    tasks: int
    task_seconds: Mapping[str, float]


def timed_run(arguments: Sequence[str | Path], **environment: str) -> TimedRun:
    """Run ansible-playbook from the checkout's root.

    :raises CannotMeasure: if the playbook fails.
    """
    with TemporaryDirectory() as directory:
        times, log = Path(directory, "times"), Path(directory, "log")
        environment |= {
            "ANSIBLE_CALLBACK_PLUGINS": str(Path(__file__).with_name("callbacks")),
            "BENCH_TASK_TIMES": str(times),
            "LC_ALL": "C.UTF-8",
            "PYTHONPATH": "",  # Ansible would find the checkout's collection there
        }
        started = time.monotonic()
        with log.open("wb") as output:
            process = subprocess.Popen(
                [Path(sys.executable).with_name("ansible-playbook"), *arguments],
                cwd=ROOT,
                env=os.environ | environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
            try:
                _, status, usage = os.wait4(process.pid, 0)
            except KeyboardInterrupt:
                process.kill()
                raise
        ended, process.returncode = time.monotonic(), os.waitstatus_to_exitcode(status)
        if process.returncode:
            raise CannotMeasure(f"ansible-playbook has failed: {log.read_text()[-4000:]}")
        starts = [json.loads(line) for line in times.read_text().splitlines()]
    task_seconds: dict[str, float] = defaultdict(float)
    for (start, name), (end, _next) in pairwise([*starts, (ended, "")]):
        task_seconds[name] += end - start
    return TimedRun(ended - started, usage.ru_utime + usage.ru_stime, len(starts), task_seconds)
