"""Simulated swarms: how long they take, and how much the seeds send.

Durations are ratios to the lower bound: the time to send the image at one node's bandwidth.
"""

from __future__ import annotations

import math

import pytest

from tests.images.swarm.simulation import World

PIECES = 2000
RATE = 48.0  # pieces of 256 KiB per second: 100 Mbit/s


def swarm(receivers: int, *, holders: int = 1, seed: int = 0) -> World:
    world = World(PIECES, seed)
    for number in range(holders):
        world.add(f"holder{number}", is_seed=True, up=RATE, down=RATE)
    for number in range(receivers):
        world.add(f"node{number}", up=RATE, down=RATE)
    return world


def slowest(world: World, *without: str) -> float:
    """Return the duration of the slowest node, excluding `without`, as a ratio."""
    took = (
        node.done_at - node.traits.joins_at
        for name, node in world.nodes.items()
        if not node.is_seed and name not in without and node.traits.dies_at == math.inf
    )
    return max(took) / (world.count / RATE)


def copies_sent(world: World) -> float:
    """Return how many complete copies of the image the seeds sent."""
    return sum(node.sent for node in world.nodes.values() if node.is_seed) / world.count


@pytest.mark.parametrize("receivers", [1, 2, 4, 6, 12])
@pytest.mark.slow
def test_swarm_finishes_almost_as_fast_as_a_single_download(receivers: int) -> None:
    world = swarm(receivers)
    world.run()
    assert slowest(world) < 1.03
    assert copies_sent(world) < 1.03


def test_all_seeds_share_the_load() -> None:
    world = swarm(6, holders=2)
    world.run()
    assert slowest(world) < 1.03
    sent = [node.sent for node in world.nodes.values() if node.is_seed]
    assert min(sent) > 0.8 * max(sent)


@pytest.mark.parametrize("receivers", [4, 6, 12])
@pytest.mark.slow
def test_slow_node_does_not_delay_the_others(receivers: int) -> None:
    world = swarm(receivers)
    world.nodes["node0"].traits.up = world.nodes["node0"].traits.down = RATE / 10
    world.run()
    assert slowest(world, "node0") < 1.1
    assert slowest(world) < 10.2, "the slow node is limited only by its own bandwidth"


def test_busy_hosts_cause_few_duplicate_transfers() -> None:
    world = swarm(12)
    for number in range(12):
        world.nodes[f"node{number}"].traits.rests = 4.0
    world.run()
    assert copies_sent(world) < 1.06


@pytest.mark.long
@pytest.mark.parametrize("receivers", [4, 6])
def test_late_joiners_do_not_delay_the_others(receivers: int) -> None:
    world = swarm(receivers)
    for number in range(receivers):
        world.nodes[f"node{number}"].traits.joins_at = number * PIECES / RATE / 8
    world.run()
    assert slowest(world) < 1.2


@pytest.mark.parametrize("trait", ["lies", "stalls_at", "dies_at"])
def test_swarm_tolerates_a_third_of_its_nodes_being_faulty(trait: str) -> None:
    world = swarm(6)
    for name in ("node0", "node1"):
        setattr(world.nodes[name].traits, trait, True if trait == "lies" else 20.0)
    world.run()
    # Four uplinks and the seed's uplink carry six downloads: 1.2 at best.
    assert slowest(world) < 1.35
    assert copies_sent(world) < 1.1


@pytest.mark.parametrize(
    ("receivers", "faulty", "trait", "at"),
    [
        (2, 1, "freezes_at", 1.0),
        (2, 1, "freezes_at", 20.0),
        (2, 1, "dies_at", 20.0),
        (6, 3, "freezes_at", 41.0),
    ],
)
def test_healthy_nodes_finish_despite_frozen_or_dead_peers(
    receivers: int, faulty: int, trait: str, at: float
) -> None:
    """With a healthy seed, failures of peers cost only seconds, even just before the end."""
    world = swarm(receivers)
    names = [f"node{number}" for number in range(faulty)]
    for name in names:
        setattr(world.nodes[name].traits, trait, at)
    world.run()
    lost_seconds = (slowest(world, *names) - 1) * PIECES / RATE
    assert lost_seconds < 7.0


def test_thawed_node_completes_the_download() -> None:
    world = swarm(2)
    world.nodes["node0"].traits.freezes_at, world.nodes["node0"].traits.thaws_at = 15.0, 60.0
    world.run()
    assert slowest(world, "node0") < 1.1
    assert world.nodes["node0"].done_at < 60.0 + 1.1 * PIECES / RATE


@pytest.mark.long
@pytest.mark.slow
def test_thousand_nodes_finish_despite_slow_late_and_faulty_peers() -> None:
    world = World(32)
    world.add("holder", is_seed=True)
    for number in range(1000):
        node = world.add(f"node{number}")
        if number % 50 == 1:
            node.traits.up = node.traits.down = 2.0
        if number % 50 == 2:
            node.traits.joins_at = 3.0
        if number % 50 == 3:
            node.traits.lies = True
    world.run()
    took = sorted(node.done_at - node.traits.joins_at for node in world.nodes.values())
    assert took[-1] < math.inf
    assert took[900] < 4.0 * world.count / 10
    assert copies_sent(world) < 4
