"""Hosts that are emptied, under orders and faults that are drawn from a seed.

    python -m tests.system.sim.drains --seeds 2000    # the first seed is drawn
    python -m tests.system.sim.drains --seed 7        # one seed again

Leaders are killed, stand still and are two at a time; drains are cancelled, and end by their
deadline. Exit codes: 0 everything held, 1 two copies of a guest ran, one was lost, a host was said
to be empty that was not, or an operation did not end.
"""

from __future__ import annotations

import sys
from functools import partial

from tests.system.sim.drains.events import Operators
from tests.system.sim.drains.world import DrainedWorld
from tests.system.sim.hosts.__main__ import main, repeatable
from tests.system.sim.hosts.run import run

PROGRAM = "tests.system.sim.drains"
drains = partial(run, new_world=DrainedWorld, new_people=Operators)

if __name__ == "__main__":
    repeatable(PROGRAM)
    sys.exit(main(program=PROGRAM, run=drains))
