"""Runs the host simulation for a seed."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from blixard.fileio import sync
from blixard.hypervisor.host import domain_dir
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.migration import shutdown
from blixard.reconcile.migration import source as migration_source
from blixard.reconcile.migration import target as migration_target
from blixard.reconcile.vm import worker
from blixard.state.cluster import ClusterState
from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_run import error_location
from tests.system.sim.hosts.events import EventGenerator
from tests.system.sim.hosts.world import World
from tests.system.sim.nodes.environment import simulated

SECONDS = 45
LOSS_EVERY = 2
"""In runs whose seed is a multiple of this, one host is permanently lost at the end."""
_build_seed = lru_cache(maxsize=64)(domain_dir.build_seed)  # runs build the same few seeds
MEMORY = Path("/dev/shm")


@dataclass(frozen=True)
class Outcome:
    """The result of a run. `violation` is empty if all invariants held."""

    seed: int
    migrations: int
    completed: int
    events: int
    violation: str


def run(
    seed: int,
    seconds: float = SECONDS,
    *,
    new_world: type[World] = World,
    new_events: type[EventGenerator] = EventGenerator,
) -> Outcome:
    """Run the simulation for `seed`, with `seconds` simulated seconds of requests and faults."""
    random = Random(seed)
    parent = MEMORY if MEMORY.is_dir() else None
    new_root = tempfile.TemporaryDirectory(dir=parent, prefix="blixard-hosts-")
    # Hosts keep real files, so their directory syncs must bypass the simulated disks.
    with new_root as root, simulated(random), patch.object(sync, "os", os):
        # No reference to the world may outlive this call. Its unfinished tasks must be collected
        # inside `simulated`, or their cleanup errors would be reported in an unrelated test.
        return _run_world(seed, seconds, new_world(Path(root), random), new_events)


def _run_world(
    seed: int, seconds: float, world: World, new_events: type[EventGenerator]
) -> Outcome:
    with _simulated_time(world):
        return _outcome(seed, seconds, world, new_events)


def _outcome(seed: int, seconds: float, world: World, new_events: type[EventGenerator]) -> Outcome:
    violation = ""
    generator = new_events(world)
    try:
        world.advance(seconds)
        if seed % LOSS_EVERY == 0:
            generator.lose_participant()
        generator.end()
        world.settle()
    except Violation as error:
        violation = str(error)
    except Exception as error:
        violation = f"{type(error).__name__}: {error} ({error_location(error)})"
    migrations = list(world.log.state.operations.values())
    done = sum(operation.state == "completed" for operation in migrations)
    return Outcome(seed, len(migrations), done, world.clock.events, violation)


@contextmanager
def _simulated_time(world: World) -> Iterator[None]:
    """Make a run depend only on its seed: use the simulated clock, and sort the VMs."""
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
