"""Simulates node drains, with operator requests and faults chosen from a seed.

    python -m tests.system.sim.drains --seeds 2000    # from a random seed
    python -m tests.system.sim.drains --seed 7        # replay one seed

Leaders are killed, paused and duplicated. Drains are cancelled or reach their deadline. The exit
code is 1 if a guest ran twice or was lost, a drained host still had a guest, or an operation did
not end. Otherwise it is 0.
"""

from __future__ import annotations

import sys
from functools import partial

from tests.system.sim.drains.events import DrainEventGenerator
from tests.system.sim.drains.world import DrainedWorld
from tests.system.sim.hosts.__main__ import main, repeatable
from tests.system.sim.hosts.run import run

PROGRAM = "tests.system.sim.drains"
drains = partial(run, new_world=DrainedWorld, new_events=DrainEventGenerator)

if __name__ == "__main__":
    repeatable(PROGRAM)
    sys.exit(main(program=PROGRAM, run=drains))
