"""Runs the simulation of the Raft core for a seed."""

from __future__ import annotations

import time
import traceback
from dataclasses import dataclass
from pathlib import Path
from random import Random

from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_options import random_options
from tests.system.sim.core_world import World

EVENTS = 20_000


@dataclass(frozen=True)
class Outcome:
    """The result of a run. ``violation`` is empty if all invariants held."""

    seed: int
    events: int
    committed: int
    seconds: float  # CPU time
    fingerprint: tuple[int, int, int, int]
    violation: str


def error_location(error: Exception) -> str:
    """Return the file and line that raised an exception."""
    last = traceback.extract_tb(error.__traceback__)[-1]
    return f"{Path(last.filename).name}:{last.lineno}"


def run(seed: int, events: int = EVENTS) -> Outcome:
    """Run the simulation for ``seed``."""
    random = Random(seed)
    started = time.process_time()
    world = World(random_options(random), random)
    violation = ""
    try:
        world.run(events)
        world.settle()
    except Violation as error:
        violation = str(error)
    except Exception as error:  # a crash of the core is also a finding
        violation = f"{type(error).__name__}: {error} ({error_location(error)})"
    seconds = time.process_time() - started
    fingerprint = world.fingerprint()
    return Outcome(seed, fingerprint[1], fingerprint[2], seconds, fingerprint, violation)
