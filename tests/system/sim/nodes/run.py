"""Runs the simulation of complete nodes for a seed."""

from __future__ import annotations

import time
from random import Random

from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_run import Outcome, error_location
from tests.system.sim.nodes.environment import simulated
from tests.system.sim.nodes.faults import Faults
from tests.system.sim.nodes.options import Options, random_options
from tests.system.sim.nodes.system import System
from tests.system.sim.nodes.world import World

EVENTS = 10_000


def run(seed: int, events: int = EVENTS, options: Options | None = None) -> Outcome:
    """Run the simulation for ``seed``, which also chooses the options unless they are given."""
    random = Random(seed)
    with simulated(random) as system:
        # A separate call drops all references to the world, so it is collected inside this context.
        return _outcome(seed, events, options or random_options(random), random, system)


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
        violation = f"{type(error).__name__}: {error} ({error_location(error)})"
    seconds = time.process_time() - started
    fingerprint = world.fingerprint()
    return Outcome(seed, fingerprint[1], fingerprint[2], seconds, fingerprint, violation)
