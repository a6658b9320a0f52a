"""Load balancing converges under steady, spiky and shifting load, and no VM moves back."""

from __future__ import annotations

import os
from collections.abc import Callable
from itertools import pairwise
from random import Random
from typing import NamedTuple

import pytest

from blixard.scheduler.drain.load_balance import overloaded_nodes
from blixard.state.migration import balancing
from tests.scheduler.drain.test_balance import cluster
from tests.scheduler.placement.test_placement import with_vms
from tests.support.load_model import MINUTE_MS, LoadModel

NODES = "abcde"
VMS = {f"{node}{number}": node for node in NODES for number in range(6)}
MOVES_PER_HOUR = 4
PHASE_MINUTES = 180
SEEDS = [int(os.environ.get("BLIXARD_TEST_SEED", "1")) * 100 + offset for offset in range(3)]

Demands = Callable[[int], dict[str, float]]


class Move(NamedTuple):
    minute: int
    vm: str
    source: str
    target: str


def base_demands(random: Random, busy_nodes: str) -> dict[str, float]:
    """Return demands that overload `busy_nodes`, which have 8 CPUs, with their initial VMs."""
    return {
        vm: random.uniform(1.2, 1.7) if node in busy_nodes else random.uniform(0.1, 0.4)
        for vm, node in VMS.items()
    }


def with_noise(random: Random, demands: dict[str, float]) -> dict[str, float]:
    return {vm: cpus * random.uniform(0.85, 1.15) for vm, cpus in demands.items()}


def with_spikes(random: Random, demands: dict[str, float]) -> Demands:
    """Saturate the initial VMs of each node for up to 8 minutes in every half hour."""
    spikes = {node: (random.randrange(30), random.randint(1, 8)) for node in NODES}

    def at(minute: int) -> dict[str, float]:
        spiking = {node for node, (start, n) in spikes.items() if (minute - start) % 30 < n}
        return with_noise(random, demands) | {vm: 2 for vm in VMS if VMS[vm] in spiking}

    return at


def simulate(demands: Demands, minutes: int) -> tuple[list[Move], set[int]]:
    """Return the migrations, and the minutes in which a node was overloaded.

    Like the leader's loop, each minute starts at most the first recommended migration.
    """
    state = with_vms(cluster(*NODES), VMS, memory_mib=256)
    model = LoadModel(state, balance_moves_per_hour=MOVES_PER_HOUR)
    moves, overloaded = [], set()
    for minute in range(minutes):
        model.run(demands(minute), minutes=1)
        if not overloaded_nodes(model.state, model.load().hosts):
            continue
        overloaded.add(minute)
        for step in model.steps()[:1]:
            source = model.state.vms[step.vm].node
            if model.begin(step.name, step.target).code is None:
                model.finish()
                moves.append(Move(minute, step.name, source, step.target))
    check_limits(moves)
    return moves, overloaded


def check_limits(moves: list[Move]) -> None:
    for first, beyond in zip(moves, moves[MOVES_PER_HOUR:], strict=False):
        assert (beyond.minute - first.minute) * MINUTE_MS >= balancing.HOUR_MS
    for vm, first_node in VMS.items():
        own = [move for move in moves if move.vm == vm]
        route = [first_node, *(move.target for move in own)]
        assert len(set(route)) == len(route), f"VM {vm} has returned to a node: {route}"
        assert all(later.minute - earlier.minute >= 60 for earlier, later in pairwise(own))


@pytest.mark.parametrize("seed", SEEDS)
def test_steady_load_converges_and_no_vm_migrates_twice(seed: int) -> None:
    random = Random(seed)
    demands = base_demands(random, "ab")
    moves, overloaded = simulate(lambda _: with_noise(random, demands), 2 * PHASE_MINUTES)
    assert {move.source for move in moves} == {"a", "b"}
    assert len({move.vm for move in moves}) == len(moves) <= 6
    assert max(overloaded) < PHASE_MINUTES


@pytest.mark.parametrize("seed", SEEDS)
def test_spikes_alone_migrate_nothing(seed: int) -> None:
    random = Random(seed)
    moves, _ = simulate(with_spikes(random, base_demands(random, "")), PHASE_MINUTES)
    assert moves == []


@pytest.mark.parametrize("seed", SEEDS)
def test_an_overloaded_node_is_relieved_despite_spikes(seed: int) -> None:
    random = Random(seed)
    moves, overloaded = simulate(with_spikes(random, base_demands(random, "a")), 2 * PHASE_MINUTES)
    assert {move.source for move in moves} == {"a"}
    assert max(overloaded) < PHASE_MINUTES


@pytest.mark.parametrize("seed", SEEDS)
def test_shifting_load_converges_after_each_shift(seed: int) -> None:
    random = Random(seed)
    phases = [base_demands(random, busy_nodes) for busy_nodes in ("a", "bc", "de", "a")]
    moves, overloaded = simulate(
        lambda minute: with_noise(random, phases[minute // PHASE_MINUTES]),
        len(phases) * PHASE_MINUTES,
    )
    assert {move.minute // PHASE_MINUTES for move in moves} >= {0, 1, 2}
    assert max(minute % PHASE_MINUTES for minute in overloaded) < PHASE_MINUTES - 30


def test_a_vm_that_saturates_any_node_stays() -> None:
    moves, overloaded = simulate(lambda _: {"a0": 20}, PHASE_MINUTES)
    assert overloaded
    assert moves == []
