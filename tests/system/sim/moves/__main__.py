"""A model checker that explores every order of events during a VM migration.

    python -m tests.system.sim.moves                  # up to 3 events: takes seconds
    python -m tests.system.sim.moves --events 4       # takes minutes
    python -m tests.system.sim.moves --hosts 3 --depth 40
    python -m tests.system.sim.moves --recoveries 2   # with replicas and failovers

An event is an operator request, a hypervisor fault, the crash of a daemon or host, a delayed
proposal or a missed deadline. A host may never return. An operation must then end, or report that
it waits for that host.

The exit code is 1 if data was lost, a guest ran twice or an operation cannot end, and the shortest
trace is printed. Otherwise it is 0.
"""

from __future__ import annotations

import argparse
import sys
import time

from tests.system.sim.model_check import DEPTH_MAX, InvariantError
from tests.system.sim.moves.search import Search
from tests.system.sim.moves.world import Budget


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.sim.moves")
    parser.add_argument("--events", type=int, default=3, metavar="N", help="(default: 3)")
    parser.add_argument("--hosts", type=int, default=2, choices=(2, 3), help="(default: 2)")
    parser.add_argument("--depth", type=int, default=DEPTH_MAX, help="steps (default: no limit)")
    parser.add_argument("--recoveries", type=int, default=0, choices=(0, 1, 2))
    options = parser.parse_args(arguments)
    started = time.process_time()
    try:
        found = Search(Budget.of(options.events, options.recoveries), options.hosts).run(
            options.depth
        )
    except InvariantError as error:
        print(f"FAIL {error}")
        return 1
    seconds = time.process_time() - started
    print(f"{found}: held ({seconds:.0f} s)")
    return 0


if __name__ == "__main__":
    sys.exit(main())
