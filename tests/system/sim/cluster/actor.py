"""The table of step kinds, and what a step uses to choose its target and to act.

A step is a blocking function in a simulated thread. The next step begins without waiting for it.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import TYPE_CHECKING, Any, TypeVar

from blixard.aiokit.wakeup import resolve_future
from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.state.activities.vm_activities import activities
from blixard.state.cluster import ClusterState
from tests.support.simulation import threads
from tests.support.simulation.host import SimulatedHost
from tests.system.sim.cluster.plan import PlannedStep

if TYPE_CHECKING:
    from tests.system.sim.cluster.world import World

T = TypeVar("T")
StepFunction = Callable[["Actor"], object]


@dataclass(frozen=True)
class StepKind:
    """A step counts as accepted if one of its `rpcs` succeeds, or if it calls `Actor.did`.

    :param is_essential: no seed omits the kind, because other kinds depend on it.
    """

    run: StepFunction
    weight: float
    rpcs: tuple[str, ...]
    is_essential: bool = False


KINDS: dict[str, StepKind] = {}
current_actor: ContextVar[Actor | None] = ContextVar("current_actor", default=None)


def step(weight: float, *rpcs: str, essential: bool = False) -> Callable[[StepFunction], Any]:
    """Add a function to `KINDS`."""

    def register(function: StepFunction) -> StepFunction:
        assert function.__name__ not in KINDS
        KINDS[function.__name__] = StepKind(function, weight, rpcs, essential)
        return function

    return register


class NotApplicableError(Exception):
    """The cluster has nothing on which the step could act."""


def require(condition: object) -> None:
    """End the current step unless a condition holds."""
    if not condition:
        raise NotApplicableError


class Actor:
    """One running step. `events` says what the step has done."""

    def __init__(self, world: World, planned: PlannedStep) -> None:
        self.world, self.planned, self.kind = world, planned, KINDS[planned.kind]
        self.random = Random(planned.number)
        self.began_at, self.is_accepted = world.elapsed, False
        self.events: list[str] = []
        self.refusal: BlixardError | None = None
        """The last error of a changing request."""

    def __str__(self) -> str:
        return f"{self.planned!s:<28} # {self.began_at:.3f} s: {'; '.join(self.events)}"

    @property
    def state(self) -> ClusterState:
        return self.world.state

    def did(self, event: str) -> None:
        """Record an action that is not a request."""
        self.events.append(event)
        self.world.trace(self.planned, event)
        self.is_accepted = True

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def new_name(self, prefix: str) -> str:
        return f"{prefix}{self.planned.number}"

    def pick(self, candidates: Iterable[T], name: Callable[[T], object] = str) -> T:
        """Choose a candidate. The choice stays the same if other candidates are missing."""
        salt, listed = self.random.random(), list(candidates)
        require(listed)
        return min(listed, key=lambda one: zlib.crc32(f"{name(one)}{salt}".encode()) * salt % 1)

    def vm(self, is_suitable: Callable[[VmRecord], object] = bool) -> VmRecord:
        """Choose a VM other than the temporary VM of a drill. Busy VMs are favored."""
        vms = [vm for vm in self.state.vms.values() if not vm.drill and is_suitable(vm)]
        if self.world.faulty and self.chance(0.7):  # Most requests to a faulty host only time out.
            vms = [vm for vm in vms if vm.node not in self.world.faulty] or vms
        busy = self.chance(0.2) and [vm for vm in vms if activities(self.state, vm)]
        return self.pick(busy or vms, lambda vm: vm.name)

    def host(self, is_suitable: Callable[[SimulatedHost], object] = bool) -> SimulatedHost:
        return self.pick(filter(is_suitable, self.world.hosts.values()), lambda host: host.name)

    @cached_property
    def entry(self) -> SimulatedHost:
        """The host that receives the step's requests, which usually has no fault."""
        skewed = (name for name, offset in self.world.system.clock_offsets.items() if offset)
        avoided = {*self.world.faulty, *skewed} if self.chance(0.95) else ()
        return self.host(lambda host: host.is_serving and host.name not in avoided)

    @property
    def admin(self) -> Client:
        return self.world.client_of(self.entry)

    def tenant(self, name: str) -> Client:
        """Return a client whose token is limited to one tenant."""
        return self.world.client_of(self.entry, name)

    def wait_for(self, condition: Callable[[], object], seconds: float) -> None:
        """Block until the moment at which a condition holds, or for at most `seconds`."""
        world, moment = self.world, self.world.loop.create_future()

        def check() -> None:
            if condition() or world.faults_ended.is_set():
                resolve_future(moment, None, None)

        check()
        world.loop.call_later(seconds, resolve_future, moment, None, None)
        with listed_in(world.watchers, check):
            threads.wait(moment)
        require(not (world.exclusive or world.faults_ended.is_set()))

    def keep_fault(self, *seconds: float) -> None:
        """Block for one of the durations, or until the run ends its faults."""
        threads.run(self.world.keep_fault(self.random.choice(seconds)))

    @contextmanager
    def alone(self) -> Iterator[None]:
        """Keep other steps from beginning, and faults from ending."""
        with listed_in(self.world.exclusive, self), self.keeping_faults():
            yield

    def keeping_faults(self) -> Any:
        """Return a context in which no fault ends, so that a host that is off stays off."""
        return listed_in(self.world.fault_keepers, self)


@contextmanager
def listed_in(items: list[T], *added: T) -> Iterator[None]:
    """Add items to a list temporarily."""
    items.extend(added)
    try:
        yield
    finally:
        for item in added:
            items.remove(item)
