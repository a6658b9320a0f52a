"""Steps that a cluster meets only in months of operation."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import partial

from blixard.daemon.cluster.rebuild import read_certificate
from blixard.security.pki import NODE_FILE
from tests.support.simulation import threads
from tests.support.simulation.system import SKIPPED_SECONDS_MAX
from tests.system.sim.cluster.actor import Actor, listed_in, require, step
from tests.system.sim.cluster.checks.waiting import eventually
from tests.system.sim.cluster.world import World

_QUARTER_SECONDS = 95 * 86_400
"""Shorter than the four months in which a node renews its certificate."""


@step(3, essential=True)
def upgrade_host(actor: Actor) -> None:
    """The feature level rises with the last host, in the middle of other work."""
    world = actor.world
    require(not world.faulty)
    world.outdated.remove(name := actor.pick(world.outdated))
    actor.did(f"{name} restarts with the current feature level")
    with listed_in(world.faulty, name):
        threads.run(world[name].restart())


@step(0.4)
def pass_months(actor: Actor) -> None:
    """Age a connected cluster by up to a year, which is the lifetime of a node's certificate."""
    world, system = actor.world, actor.world.system
    require(not (world.faulty or any(system.clock_offsets.values())))
    with listed_in(world.exclusive, actor):
        for _ in range(actor.pick((1, 4))):
            require(system.skipped_seconds + _QUARTER_SECONDS <= SKIPPED_SECONDS_MAX)
            actor.did("three months pass")
            threads.sleep(5)  # Most requests in flight would be refused as too old.
            system.skipped_seconds += _QUARTER_SECONDS
            world.count("three months of age")
            eventually(world, "a certificate is not renewed", partial(_expiring, world), 60)


def _expiring(world: World) -> Iterator[str]:
    for host in world.hosts.values():
        expiry = read_certificate(host.data_dir, NODE_FILE).not_valid_after_utc
        if expiry.timestamp() < time.time() + _QUARTER_SECONDS:
            yield f"the certificate of {host.name} expires at {expiry}"
