"""Runs the benchmarks from the command line.

    python -m bench --list
    python -m bench NAME [--quick] [--json] [--case CASE]...
    python -m bench --all DIRECTORY [--quick]

Progress goes to standard error. With ``--json`` the last line of standard output is one JSON
object. Exit codes: 0 measured, whether or not the targets were met; 1 could not measure; 2 usage
error; 130 interrupted, after cleaning up.
"""

from __future__ import annotations

import argparse
import json
import signal
import sys
from collections.abc import Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import Protocol

from bench.full_run import run_all
from bench.report import CannotMeasure, Progress, Report

BENCHMARKS: Mapping[str, str] = {
    "ansible": "bench.ansible.loop",
    "ansible_200": "bench.ansible.bulk",
    "api": "bench.services.api",
    "backup": "bench.data_protection.backup",
    "bulk_jobs": "bench.data_protection.bulk_jobs",
    "cli": "bench.services.cli",
    "convert": "bench.images.convert",
    "daemon": "bench.services.startup",
    "delta": "bench.images.delta",
    "downtime": "bench.migration.downtime",
    "drain": "bench.migration.drain",
    "failover": "bench.data_protection.failover",
    "fallback": "bench.transport.fallback",
    "fanout": "bench.images.fanout",
    "gateway": "bench.vm.gateway",
    "guest_io": "bench.vm.guest_io",
    "image_import": "bench.images.image_import",
    "inventory": "bench.ansible.inventory",
    "lane": "bench.images.transfer",
    "live_restore": "bench.data_protection.live_restore",
    "loss": "bench.transport.packet_loss",
    "offsite": "bench.data_protection.offsite",
    "overlay": "bench.vm.overlay",
    "protect": "bench.data_protection.replication",
    "memory": "bench.images.transfer_memory",
    "migrate": "bench.migration.live",
    "neighbours": "bench.vm.neighbours",
    "quic_bulk": "bench.transport.quic_bulk",
    "raft": "bench.consensus.throughput",
    "raft_agents": "bench.consensus.agents",
    "raft_failover": "bench.consensus.leader_failover",
    "raft_log": "bench.consensus.log_storage",
    "raft_scale": "bench.consensus.scale",
    "rbd": "bench.data_protection.rbd",
    "regions": "bench.images.regions",
    "relay": "bench.transport.relay",
    "rolling": "bench.ansible.rolling",
    "site": "bench.site.suite",
    "start": "bench.images.time_to_boot",
    "stress": "bench.services.stress",
    "ui": "bench.ui.suite",
    "vm_lifecycle": "bench.vm.lifecycle",
}
"""The module of each benchmark. It defines `run`, and --list prints its first docstring line."""


class Benchmark(Protocol):
    """A benchmark's module."""

    __doc__: str | None

    def run(self, *, quick: bool, progress: Progress) -> Report:
        """Run the benchmark.

        :raises CannotMeasure: if this host lacks a prerequisite.
        """


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    if options.list:
        for name in BENCHMARKS:
            print(f"{name:<16}{_summary(name)}")
        return 0
    try:
        return _run_all(parser, options) if options.all else _run_one(parser, options)
    except KeyboardInterrupt:
        _print_progress("interrupted")
        return 130


def _run_all(parser: argparse.ArgumentParser, options: argparse.Namespace) -> int:
    if options.name or options.case or options.json:
        parser.error("--all cannot be combined with a name, --case or --json")
    complete = run_all(BENCHMARKS, options.all, quick=options.quick, progress=_print_progress)
    return 0 if complete else 1


def _run_one(parser: argparse.ArgumentParser, options: argparse.Namespace) -> int:
    if options.name is None:
        parser.error("name a benchmark, or use --all or --list")
    benchmark = load(options.name)
    cases = {"cases": options.case} if options.case else {}
    known = getattr(benchmark, "CASES", ())
    if unknown := set(options.case) - set(known):
        remedy = f"choose from {', '.join(known)}" if known else "omit --case"
        parser.error(f"{options.name} has no case {', '.join(sorted(unknown))}: {remedy}")
    try:
        report = benchmark.run(quick=options.quick, progress=_print_progress, **cases)
    except CannotMeasure as error:
        _print_progress(f"cannot measure: {error}")
        return 1
    print(json.dumps(report.as_dict()) if options.json else format_report(report))
    return 0


def load(name: str) -> Benchmark:
    """Import a benchmark's module. The import is lazy because each has its own dependencies."""
    module: Benchmark = import_module(BENCHMARKS[name])
    return module


def format_report(report: Report) -> str:
    """Format a report as human-readable text."""
    fields = report.as_dict()
    lines = [f"{report.name}, {report.runs} runs"]
    for title in ("versions", "results"):
        table = fields[title]
        assert isinstance(table, dict)
        lines += [f"{title}:", *(f"  {key}: {value}" for key, value in table.items())]
    if report.targets:
        lines.append("targets:")
    for target in report.targets:
        verdict = "holds" if target.is_met else "DOES NOT HOLD"
        lines.append(
            f"  {target.what}: {target.value:.4g} {target.op} {target.target:.4g} {verdict}"
        )
    return "\n".join(lines)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m bench", description="Measure Blixard.")
    parser.add_argument("name", nargs="?", choices=sorted(BENCHMARKS), metavar="NAME")
    parser.add_argument("--list", action="store_true", help="name the benchmarks and exit")
    parser.add_argument(
        "--all",
        type=Path,
        metavar="DIRECTORY",
        help="run each benchmark that has no report in DIRECTORY yet, and store its report there",
    )
    parser.add_argument("--quick", action="store_true", help="fewer runs and smaller loads")
    parser.add_argument(
        "--case", action="append", default=[], help="run only this case of the benchmark"
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    return parser


def _summary(name: str) -> str:
    doc = load(name).__doc__
    return doc.splitlines()[0] if doc else ""


def _print_progress(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


if __name__ == "__main__":
    # Raise KeyboardInterrupt on both signals so that cleanup runs, even in a background job where
    # the shell ignores SIGINT.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    sys.exit(main())
