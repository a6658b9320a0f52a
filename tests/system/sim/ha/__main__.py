"""A model checker that explores every order of events around a lease: no VM runs on two hosts.

    python -m tests.system.sim.ha               # up to 1 event: takes a minute
    python -m tests.system.sim.ha --events 0    # takes seconds

Network partitions, lost messages and a hung daemon are always included. An event is one of the
other faults or requests in `world.Event`. The real rules, planners, lease loop and guard take the
steps, with the default timings.

If an invariant is violated, the shortest trace is printed and the exit code is 1.
"""

from __future__ import annotations

import argparse
import sys
import time

from tests.system.sim.ha.search import HaSearch
from tests.system.sim.ha.world import Storage
from tests.system.sim.model_check import InvariantError


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.sim.ha")
    parser.add_argument("--events", type=int, default=1, metavar="N", help="(default: 1)")
    options = parser.parse_args(arguments)
    for fencing, has_watchdog, storage in (
        ("a watchdog", True, Storage.REPLICAS),
        ("a BMC that cuts the power", False, Storage.REPLICAS),
        ("a watchdog and a shared pool", True, Storage.SHARED),
        ("a watchdog, a BMC and a SAN", True, Storage.SAN),
    ):
        started = time.process_time()
        try:
            found = HaSearch(options.events, has_watchdog=has_watchdog, storage=storage).run()
        except InvariantError as error:
            print(f"FAIL with {fencing}: {error}")
            return 1
        print(f"with {fencing}: {found}: held ({time.process_time() - started:.0f} s)", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
