"""Steps that take a host away for long enough that its VMs are recovered elsewhere."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack

from tests.support.simulation import threads
from tests.support.simulation.host import SimulatedHost
from tests.support.simulation.storage import RAFT_LOG
from tests.system.sim.cluster.actor import Actor, listed_in, require, step
from tests.system.sim.cluster.steps.backups import stored_backups
from tests.system.sim.cluster.steps.faults import interrupt

Outage = Callable[[Actor, SimulatedHost, ExitStack], None]
"""Begins a fault, and pushes its repair onto the stack."""


def power_loss(actor: Actor, host: SimulatedHost, repairs: ExitStack) -> None:
    dead_daemon(actor, host, repairs)
    host.cut_power()


def dead_daemon(actor: Actor, host: SimulatedHost, repairs: ExitStack) -> None:
    interrupt(actor, host)
    host.kill()
    repairs.callback(lambda: threads.run(host.start()))


def hung_daemon(actor: Actor, host: SimulatedHost, repairs: ExitStack) -> None:
    interrupt(actor, host)
    repairs.callback(host.process.resume)


def hung_log(actor: Actor, host: SimulatedHost, repairs: ExitStack) -> None:
    repairs.enter_context(listed_in(actor.world.storage.hung, (host.name, RAFT_LOG)))


def isolation(actor: Actor, host: SimulatedHost, repairs: ExitStack) -> None:
    for other in sorted(actor.world.hosts.keys() - {host.name}):
        actor.world.network.cut(host.name, other)
        repairs.callback(actor.world.network.repair, host.name, other)


_OUTAGES = (power_loss, power_loss, isolation, isolation, dead_daemon, hung_daemon, hung_log)


@step(0.3)
def lose_armed_host(actor: Actor) -> None:
    """The host returns just before, during or after the failover."""
    node = actor.vm(lambda vm: vm.is_armed).node
    _lose(actor, node, actor.random.choice(_OUTAGES), quiet_seconds=42)


@step(0.1)
def lose_host_with_copies(actor: Actor) -> None:
    """Give the steps for a manual failover and for a restore an unreachable host."""
    node = actor.vm(lambda vm: vm.has_copy or stored_backups(actor, vm)).node
    _lose(actor, node, power_loss, quiet_seconds=20)


def _lose(actor: Actor, node: str, outage: Outage, quiet_seconds: float) -> None:
    """No step begins for `quiet_seconds`, so that the steps meet the recovery and not the wait."""
    world = actor.world
    require(world.tolerates_fault and node not in world.faulty)
    actor.did(f"{node} fails: {outage.__name__}")
    with listed_in(world.faulty, node), ExitStack() as repairs:
        outage(actor, world[node], repairs)
        actor.keep_fault(0, 2)
        with listed_in(world.exclusive, actor):
            threads.sleep(quiet_seconds)
        actor.keep_fault(5, 9, 12, 20)
    actor.did(f"repaired at {world.elapsed:.3f} s")
