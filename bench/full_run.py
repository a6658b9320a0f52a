"""Runs all benchmarks in turn, and stores their reports in a directory.

A full run takes hours, so a second run with the same directory continues where the first ended.
Each benchmark has its own process, so that its threads and memory cannot affect the next benchmark.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Collection
from pathlib import Path

from bench.report import Progress

COMMAND = (sys.executable, "-m", "bench")


def run_all(names: Collection[str], directory: Path, *, quick: bool, progress: Progress) -> bool:
    """Run each benchmark that has no report yet, and print a summary of all reports.

    :returns: whether every benchmark has a report.
    """
    directory.mkdir(parents=True, exist_ok=True)
    suffix = "-quick.json" if quick else ".json"
    paths = {name: directory / f"{name}{suffix}" for name in names}
    for number, (name, path) in enumerate(paths.items(), start=1):
        if not path.exists():
            progress(f"[{number}/{len(paths)}] {name}")
            _measure(name, path, quick=quick)
    for name, path in paths.items():
        print(f"{name:<16}{_summary(path)}")
    return all(path.exists() for path in paths.values())


def _measure(name: str, path: Path, *, quick: bool) -> None:
    """Run one benchmark, and write its report to `path` if the benchmark succeeds."""
    command = [*COMMAND, name, "--json", *(["--quick"] if quick else [])]
    started = time.monotonic()
    # In its own session, the benchmark receives no Ctrl-C, only the signal from this process. A
    # second signal would interrupt its cleanup.
    with (
        path.with_suffix(".log").open("w") as log,
        subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=log, text=True, start_new_session=True
        ) as process,
    ):
        try:
            output, _ = process.communicate()
        except KeyboardInterrupt:
            process.terminate()  # not SIGINT, which a shell's background jobs ignore
            process.wait()
            raise
    if process.returncode == 0:
        report = json.loads(output.splitlines()[-1])
        report["elapsed_seconds"] = round(time.monotonic() - started)
        partial = path.with_suffix(".partial")
        partial.write_text(json.dumps(report, indent=2) + "\n")
        partial.replace(path)


def _summary(path: Path) -> str:
    if not path.exists():
        return f"FAILED, see {path.with_suffix('.log')}"
    targets = json.loads(path.read_text())["targets"]
    missed = [
        "  missed: {what}: {value} {op} {target}".format_map(target)
        for target in targets
        if not target["holds"]
    ]
    return "\n".join([f"{len(targets) - len(missed)} of {len(targets)} targets hold", *missed])
