"""Fuzzes every component that accepts external bytes or text.

    python -m tests.system.fuzz --count 1000000 --seed 7
    python -m tests.system.fuzz --target frames --count 1000000
    python -m tests.system.fuzz --seed 7 --only 123456        # replay one input

Input N depends only on the seed and N. The exit code is 1 if there is a finding, otherwise 0.
"""

from __future__ import annotations

import argparse
import faulthandler
import random
import sys

from tests.system.fuzz.run import Report, fuzz, input_of
from tests.system.fuzz.targets import TARGETS

STUCK_SECONDS = 120


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return the exit code."""
    options = _parser().parse_args(arguments)
    seed = random.SystemRandom().randrange(2**32) if options.seed is None else options.seed
    if options.only is not None:
        name, accepted = input_of(seed, options.only, options.target)
        print(f"input {options.only} of seed {seed}: {name}, accepted: {accepted}")
        return 0
    print(f"{options.count} inputs, seed {seed}", flush=True)
    try:
        report = fuzz(options.count, seed, target=options.target, progress=_report_progress)
    finally:
        faulthandler.cancel_dump_traceback_later()
    print(format_report(report))
    return 1 if report.findings or report.grew else 0


def format_report(report: Report) -> str:
    """Format a report for the terminal."""
    lines = [
        f"{name:<10} {report.accepted[name]:>8} accepted {report.refused[name]:>8} refused"
        for name in report.accepted
        if report.accepted[name] or report.refused[name]
    ]
    lines += [f"FAIL {finding}" for finding in report.findings]
    lines.append(
        f"{report.count} inputs, {report.count / report.seconds:.0f}/s, "
        f"memory +{report.grown_mib:.1f} MiB after the first tenth"
        f"{', TOO MUCH' if report.grew else ''}, {len(report.findings)} findings"
    )
    return "\n".join(lines)


def _report_progress(done: int, count: int) -> None:
    # If an input hangs, exit with a traceback that shows where.
    faulthandler.dump_traceback_later(STUCK_SECONDS, exit=True, file=sys.__stderr__)
    print(f"{done} of {count}", file=sys.stderr, flush=True)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.fuzz", description="Fuzz Blixard."
    )
    parser.add_argument("--count", type=int, default=20_000, help="inputs (default: 20000)")
    parser.add_argument("--seed", type=int, help="random seed (default: random)")
    parser.add_argument(
        "--target", choices=sorted(TARGETS), default="", help="fuzz only this target"
    )
    parser.add_argument("--only", type=int, metavar="N", help="run only input N")
    return parser


if __name__ == "__main__":
    sys.exit(main())
