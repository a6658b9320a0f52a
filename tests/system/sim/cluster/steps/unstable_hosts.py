"""Steps in which one host fails again and again, and the check that its guests run nevertheless."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack

from tests.support.simulation import threads
from tests.support.simulation.host import SimulatedHost
from tests.system.sim.cluster.actor import Actor, listed_in, require, step
from tests.system.sim.cluster.checks.downtime import limited_downtime
from tests.system.sim.cluster.steps.outages import isolation

_QUIET_WAIT_SECONDS = 100
_OUTCOME, _FAULTS_MAX = "repeated fault", 2
"""Each of these faults lasts minutes, so more of them would take most of a run's CPU time."""


@step(0.04)
def flap_link(actor: Actor) -> None:
    def cycle(host: SimulatedHost) -> None:
        with ExitStack() as repairs:
            isolation(actor, host, repairs)
            actor.keep_fault(15, 28, 35, 45)
        actor.keep_fault(3, 15, 40)

    _repeat(actor, "has a flapping link", cycle)


@step(0.04)
def crash_repeatedly(actor: Actor) -> None:
    def cycle(host: SimulatedHost) -> None:
        host.cut_power()
        actor.keep_fault(5, 35, 55)
        threads.run(host.start())
        actor.keep_fault(3, 15, 40)

    _repeat(actor, "crashes repeatedly", cycle)


@step(0.03)
def lose_packets(actor: Actor) -> None:
    """Unlike a switch, a host's bad network card affects all its addresses."""

    def cycle(host: SimulatedHost) -> None:
        actor.world.network.host_losses[host.name] = actor.pick((0.15, 0.3, 0.5, 0.8))
        actor.keep_fault(15, 30)
        del actor.world.network.host_losses[host.name]

    _repeat(actor, "loses packets", cycle)


@step(0.03)
def restart_repeatedly(actor: Actor) -> None:
    def cycle(host: SimulatedHost) -> None:
        threads.run(host.stop())
        actor.keep_fault(0, 3, 10)
        threads.run(host.start())
        actor.keep_fault(1, 10)

    _repeat(actor, "restarts repeatedly", cycle)


def _repeat(actor: Actor, fault: str, cycle: Callable[[SimulatedHost], None]) -> None:
    """Repeat a fault. If the other steps end in time, it is the only one, and is checked."""
    world = actor.world
    actor.vm(lambda vm: vm.is_armed)
    require(not world.faulty and world.outcomes[_OUTCOME] < _FAULTS_MAX)
    with ExitStack() as stack:
        with listed_in(world.exclusive, actor):
            deadline = world.elapsed + _QUIET_WAIT_SECONDS * actor.chance(0.7)
            while len(world.running_steps) > 1 and world.elapsed < deadline:
                threads.sleep(1)
        require(not world.faulty)
        host = world[actor.vm(lambda vm: vm.is_armed).node]
        actor.did(f"{host.name} {fault}")
        world.count(_OUTCOME)
        if len(world.running_steps) == 1:
            stack.enter_context(listed_in(world.exclusive, actor))
            stack.enter_context(limited_downtime(world))
            world.count("repeated fault with checked downtime")
        with listed_in(world.faulty, host.name):
            for _ in range(actor.pick((2, 3, 4))):
                cycle(host)
