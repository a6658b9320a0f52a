"""Runs a random sequence of ordinary operations on lab hosts, and compares all disks with a model.

    python -m tests.system.lab.sequences                    # 300 steps of a new seed
    python -m tests.system.lab.sequences --seed 7 --steps 50
    python -m tests.system.lab.sequences --replay FILE      # the output of an earlier run

Prints one line per step. Exit codes: 0 success, 1 failure, 2 usage error. Has the requirements of
scripts/lab. The hosts are removed afterwards, unless --lab is given.
"""

from __future__ import annotations

import argparse
import logging
import random
import signal
import sys
from pathlib import Path

from tests.system.lab.sequences.cluster import sequence_cluster
from tests.system.lab.sequences.leftovers import delete_everything
from tests.system.lab.sequences.runner import run
from tests.system.lab.sequences.sequence import coverage_gaps, generate, parse

_SEEDS_TO_SEARCH = 50_000


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code. A failed run raises its error."""
    parser = _parser()
    given = parser.parse_args(arguments)
    if given.find_seed:
        return _find_seed(given.steps)
    if given.replay:
        try:
            steps = parse(given.replay.read_text())
        except (OSError, ValueError) as error:
            parser.error(str(error))
    else:
        print(f"# seed {given.seed}", flush=True)
        steps = generate(given.seed, given.steps, long=not given.short, with_rbd=given.rbd)
    if given.list:
        print(*steps, sep="\n")
        return 0
    with sequence_cluster("sequences", given.lab, with_rbd=given.rbd) as cluster:
        delete_everything(cluster)
        outcomes = run(cluster, steps)
    print("# passed:", ", ".join(f"{count} {outcome}" for outcome, count in outcomes.items()))
    return 0


def _find_seed(count: int) -> int:
    for seed in range(_SEEDS_TO_SEARCH):
        if not coverage_gaps(generate(seed, count)):
            print(seed)
            return 0
    print(f"found no seed that covers all operations in {count} steps", file=sys.stderr)
    return 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.lab.sequences", description=__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    source = parser.add_mutually_exclusive_group()
    source.add_argument(
        "--seed", type=int, default=random.randrange(1 << 32), help="(default: new)"
    )
    source.add_argument("--replay", type=Path, metavar="FILE", help="run the steps in this file")
    source.add_argument(
        "--find-seed", action="store_true", help="print a seed whose steps cover all operations"
    )
    parser.add_argument("--steps", type=int, default=300, help="(default: %(default)s)")
    parser.add_argument(
        "--lab", default="", help="use and keep this running lab, and delete its VMs and backups"
    )
    parser.add_argument("--short", action="store_true", help="draw only the kinds that CI runs")
    parser.add_argument("--rbd", action="store_true", help="also start a Ceph, and use an RBD pool")
    parser.add_argument("--list", action="store_true", help="print the steps and exit")
    return parser


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts are removed.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    logging.getLogger("blixard.client").setLevel(logging.ERROR)  # the warnings of clones and drains
    sys.exit(main())
