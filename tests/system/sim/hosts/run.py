"""Runs of simulated hosts, one for each seed."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from blixard.hypervisor.host import domain_dir
from blixard.model.record import VmRecord
from blixard.reconcile.migration import shutdown
from blixard.reconcile.migration import source as migration_source
from blixard.reconcile.migration import target as migration_target
from blixard.reconcile.vm import worker
from blixard.state.cluster import ClusterState
from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_run import place
from tests.system.sim.hosts.events import People
from tests.system.sim.hosts.world import World
from tests.system.sim.nodes.environment import simulated

SECONDS = 45
LOSS_EVERY = 2
"""In the runs whose seed is a multiple of this, a host never comes back in the end."""
_build_seed = lru_cache(maxsize=64)(domain_dir.build_seed)  # the same few again and again
MEMORY = Path("/dev/shm")


@dataclass(frozen=True)
class Outcome:
    """How a run ended. `violation` is empty where everything held."""

    seed: int
    moves: int
    completed: int
    events: int
    violation: str


def run(
    seed: int,
    seconds: float = SECONDS,
    *,
    new_world: type[World] = World,
    new_people: type[People] = People,
) -> Outcome:
    """The run that follows from `seed`: so many simulated seconds of orders and faults."""
    random = Random(seed)
    parent = MEMORY if MEMORY.is_dir() else None
    new_root = tempfile.TemporaryDirectory(dir=parent, prefix="blixard-hosts-")
    with new_root as root, simulated(random):
        world = new_world(Path(root), random)
        with _simulated_time(world):
            return _outcome(seed, seconds, world, new_people)


def _outcome(seed: int, seconds: float, world: World, new_people: type[People]) -> Outcome:
    violation = ""
    people = new_people(world)
    try:
        world.go(seconds)
        if seed % LOSS_EVERY == 0:
            people.lose_participant()
        people.end()
        world.settle()
    except Violation as error:
        violation = str(error)
    except Exception as error:
        violation = f"{type(error).__name__}: {error} ({place(error)})"
    moves = list(world.log.state.operations.values())
    done = sum(one.state == "completed" for one in moves)
    return Outcome(seed, len(moves), done, world.clock.events, violation)


@contextmanager
def _simulated_time(world: World) -> Iterator[None]:
    """What follows from a seed alone: no other time, and VMs in one order."""
    vms_on = ClusterState.vms_on

    def in_order(self: ClusterState, node: str) -> list[VmRecord]:
        return sorted(vms_on(self, node), key=lambda vm: vm.name)

    now = SimpleNamespace(monotonic=lambda: world.clock.now / 1_000_000)
    with ExitStack() as stack:
        stack.enter_context(patch.object(domain_dir, "build_seed", _build_seed))
        stack.enter_context(patch.object(ClusterState, "vms_on", in_order))
        for module in (migration_target, migration_source, shutdown, worker):
            stack.enter_context(patch.object(module, "time", now))
        yield
