"""Fails VMs over after a host loses its disk, with playbook-installed hosts and CLI commands.

    python -m tests.system.lab.losses

Prints one line per check. Exit codes: 0 success, 1 failure, 2 usage error. Has the requirements of
scripts/lab. The hosts are removed afterwards.
"""

from __future__ import annotations

import argparse
import signal
import sys

from tests.support.clusters.lab import Lab
from tests.system.lab.losses.scenario import Scenario
from tests.system.lab.moves.cluster import RELEASE


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.lab.losses", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--release", default=RELEASE, choices=("bookworm", "trixie"))
    parser.add_argument("--keep", action="store_true", help="keep the lab 'losses' afterwards")
    options = parser.parse_args(arguments)
    lab = Lab("losses")
    scenario = Scenario(lab, options.release)
    lab("down")
    try:
        for step in scenario.steps:
            for line in step():
                print(f"ok    {line}", flush=True)
    except AssertionError as error:
        print(f"FAIL  {error}", flush=True)
        return 1
    finally:
        if not options.keep:
            lab("down")
    return 0


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts are removed.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
