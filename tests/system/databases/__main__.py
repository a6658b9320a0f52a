"""Checks that backups and replicas of a loaded database guest have every acknowledged transaction.

    python -m tests.system.databases            # 100 instants
    python -m tests.system.databases --plant    # with a planted bug, which must be detected

The guest runs SQLite and PostgreSQL. Backups and replicas are taken at random instants, and each is
started on another host. Exit codes: 0 success, 1 failure, 2 usage error. Has the requirements of
scripts/lab. The hosts are removed afterwards, unless --lab is given.
"""

from __future__ import annotations

import argparse
import math
import random
import signal
import sys
import time
from collections import Counter
from functools import partial

from tests.system.databases.transactions import CheckFailed
from tests.system.databases.trial import Trial, build_guest, prepare
from tests.system.lab.moves.cluster import lab_environment


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    if options.instants < 1:
        parser.error("--instants must be at least 1")
    if options.plant and options.lab:
        parser.error("--plant modifies its hosts, so it cannot be used with --lab")
    print(f"seed {options.seed}", flush=True)
    build_guest()
    totals = Counter[tuple[str, bool]]()
    with lab_environment(
        "databases", options.lab, prepare=partial(prepare, planted=options.plant)
    ) as env:
        started = time.monotonic()
        try:
            for instant in Trial(env, options.seed).instants(
                options.instants, started + options.minutes * 60
            ):
                totals[instant.kind, instant.frozen] += 1
                how = "quiesced" if instant.frozen else "running"
                print(
                    f"ok   {totals.total():>3} {instant.kind:<7} {how:<9} {instant.report}",
                    flush=True,
                )
        except CheckFailed as error:
            print(f"FAIL {totals.total() + 1:>3} {error}", flush=True)
            return 1
        minutes = (time.monotonic() - started) / 60
    counts = (
        f"{totals[kind, True] + totals[kind, False]} {name} ({totals[kind, True]} quiesced)"
        for kind, name in (("backup", "backups"), ("replica", "replicas"))
    )
    print(f"{' and '.join(counts)} started on other hosts, no data lost ({minutes:.0f} min)")
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.system.databases", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--instants", type=int, default=100, metavar="N")
    parser.add_argument(
        "--minutes",
        type=float,
        default=math.inf,
        metavar="N",
        help="take no more instants after that time",
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), metavar="N")
    parser.add_argument("--lab", default="", help="use and keep this running lab of three hosts")
    parser.add_argument(
        "--plant", action="store_true", help="plant a bug that skips the volume's changes"
    )
    return parser


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts are removed.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
