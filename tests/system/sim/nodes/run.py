"""Runs of the simulation of whole nodes, one for each seed."""

from __future__ import annotations

import time
from random import Random

from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_run import Outcome, place
from tests.system.sim.nodes.environment import simulated
from tests.system.sim.nodes.faults import Faults
from tests.system.sim.nodes.options import Options, drawn
from tests.system.sim.nodes.system import System
from tests.system.sim.nodes.world import World

EVENTS = 10_000


def run(seed: int, events: int = EVENTS, options: Options | None = None) -> Outcome:
    """The run that follows from ``seed``, which draws the options too unless they are given."""
    random = Random(seed)
    with simulated(random) as system:
        # In a call of its own: when it is over, nothing holds the world, and it is collected here.
        return _outcome(seed, events, options or drawn(random), random, system)


def _outcome(seed: int, events: int, options: Options, random: Random, system: System) -> Outcome:
    started = time.process_time()
    world = World(options, random, system)
    faults = Faults(world)
    violation = ""
    try:
        world.run(events)
        faults.end()
        world.settle()
    except Violation as error:
        violation = str(error)
    except Exception as error:
        violation = f"{type(error).__name__}: {error} ({place(error)})"
    seconds = time.process_time() - started
    mark = world.fingerprint()
    return Outcome(seed, mark[1], mark[2], seconds, mark, violation)
