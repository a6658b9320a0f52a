"""Runs of the simulation of the core, one for each seed."""

from __future__ import annotations

import time
import traceback
from dataclasses import dataclass
from pathlib import Path
from random import Random

from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_options import drawn
from tests.system.sim.core_world import World

EVENTS = 20_000


@dataclass(frozen=True)
class Outcome:
    """How a run ended. ``violation`` is empty where everything held."""

    seed: int
    events: int
    committed: int
    seconds: float  # of CPU
    fingerprint: tuple[int, int, int, int]
    violation: str


def place(error: Exception) -> str:
    """Where an exception came from."""
    last = traceback.extract_tb(error.__traceback__)[-1]
    return f"{Path(last.filename).name}:{last.lineno}"


def run(seed: int, events: int = EVENTS) -> Outcome:
    """The run that follows from ``seed``."""
    random = Random(seed)
    started = time.process_time()
    world = World(drawn(random), random)
    violation = ""
    try:
        world.run(events)
        world.settle()
    except Violation as error:
        violation = str(error)
    except Exception as error:  # a core that falls over is a finding like any other
        violation = f"{type(error).__name__}: {error} ({place(error)})"
    seconds = time.process_time() - started
    mark = world.fingerprint()
    return Outcome(seed, mark[1], mark[2], seconds, mark, violation)
