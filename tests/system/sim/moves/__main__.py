"""Everything that can happen to a VM that moves, in every order.

    python -m tests.system.sim.moves                  # whatever 3 events lead to: some seconds
    python -m tests.system.sim.moves --events 4       # minutes of a core
    python -m tests.system.sim.moves --hosts 3 --depth 40
    python -m tests.system.sim.moves --recoveries 2   # it has copies too, and is started from them

An event is what is not the way things go: an order, a fault of a hypervisor, a daemon or a host
that ends, a word that comes late, a deadline that passes. A host may never come back: an operation
must then end, or say that it waits for that host. Exit codes: 0 everything held, 1 a copy was lost,
two ran, or an operation cannot end; the shortest way there is printed.
"""

from __future__ import annotations

import argparse
import gc
import sys
import time

from tests.system.sim.moves.search import Search
from tests.system.sim.moves.world import Broken, Left

WHOLE = 1000


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.sim.moves")
    parser.add_argument("--events", type=int, default=3, metavar="N", help="(default: 3)")
    parser.add_argument("--hosts", type=int, default=2, choices=(2, 3), help="(default: 2)")
    parser.add_argument("--depth", type=int, default=WHOLE, help="steps (default: to all ends)")
    parser.add_argument("--recoveries", type=int, default=0, choices=(0, 1, 2))
    options = parser.parse_args(arguments)
    started = time.process_time()
    gc.disable()  # nothing of it is garbage before the end
    try:
        found = Search(Left.of(options.events, options.recoveries), options.hosts).run(
            options.depth
        )
    except Broken as error:
        print(f"FAIL {error}")
        return 1
    finally:
        gc.enable()
    seconds = time.process_time() - started
    beyond = "all that there is" if found.whole else "and there is more"
    print(f"{found.worlds:,} worlds, {found.depth} steps deep, {beyond}: held ({seconds:.0f} s)")
    return 0


if __name__ == "__main__":
    sys.exit(main())
